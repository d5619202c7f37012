//! `cp` with a real process task. The drills cover containers and volumes.

use crate::dev::{DEV, Dev};
use crate::support::home::Home;

#[test]
fn files_reach_a_task_and_return_and_each_failure_has_its_reason() {
    let home = Home::new();
    let dev = Dev::start(&home, home.command(DEV));
    home.write("j.yaml", "apiVersion: quorate/v1\nname: j\nruntime: process\ncommand: [sleep, '120']\n");
    home.ok(&dev.line("run j.yaml"));
    home.write("note", "hello");
    home.ok("mkdir directory");

    assert_eq!(home.json(&dev.line("cp note t0:/ -o json"))["sizeBytes"], "5");
    assert_eq!(home.ok(&dev.line("exec t0 -- cat note")), "hello");

    home.fails(6, &dev.line("cp t0:/../../../../../../../../etc/passwd ."), "FILE_NOT_FOUND");
    home.fails(1, &dev.line("cp directory t0:/note"), "TRANSFER_FAILED");
    home.write("note", "changed");
    home.ok("tar -c note | head -c 515 >cut.tar");
    home.fails(5, &dev.line("cp - t0:/ <cut.tar"), "ARCHIVE_INVALID");

    home.ok(&dev.line("cp t0:/note directory"));
    assert_eq!(home.read("directory/note"), "hello");
    dev.stop("TERM");
}
