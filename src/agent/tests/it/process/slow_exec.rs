//! An exec whose caller stalls for longer than any runtime waits after the command's exit.

use std::time::Duration;

use quorate_base::Clock;
use quorate_runtime::streams::{Exec, ExecOutput};
use quorate_runtime::{Runtime, Work};
use quorate_wire::agent::ExecOrder;
use tokio::sync::mpsc;

/// How many of the `size` bytes that a successful command writes arrive.
pub(crate) async fn bytes_for_a_slow_reader(runtime: &dyn Runtime, work: &Work, size: usize) -> usize {
    let command = ["head", "-c", &size.to_string(), "/dev/zero"].map(str::to_owned).to_vec();
    let (_open, input) = mpsc::channel(1);
    let (output, mut received) = mpsc::channel(1);
    let order = ExecOrder { command, ..ExecOrder::default() };
    let reading = async {
        assert_eq!(received.recv().await, Some(ExecOutput::Started));
        Clock::system().sleep(Duration::from_secs(4)).await;
        let mut count = 0;
        while let Some(ExecOutput::Stdout(bytes)) = received.recv().await {
            count += bytes.len();
        }
        count
    };
    let (code, count) = tokio::join!(
        runtime.exec(Exec { unit: &work.unit, spec: &work.spec, order, input, output }),
        reading
    );
    assert_eq!(code, Ok(0));
    count
}
