//! Packet delay, reordering and loss between managers.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::Rng;

use super::{ActiveFault, LIMIT};
use crate::harness::faults::net::Net;
use crate::harness::faults::queue::{Impairment, NUMBER};
use crate::harness::system::process::{Process, Program};

/// How long it lasts, in milliseconds.
const SPAN: (u64, u64) = (2_000, 5_000);

const FAULTS: [(&str, Impairment); 5] = [
    ("packets are 20 to 40 ms late", Impairment { delay: 20, jitter: 20, lost: 0 }),
    ("2 % of the packets are lost", Impairment { delay: 0, jitter: 0, lost: 20 }),
    ("packets overtake each other by up to 50 ms", Impairment { delay: 0, jitter: 50, lost: 0 }),
    ("packets are 10 to 40 ms late, and 5 % are lost", Impairment { delay: 10, jitter: 30, lost: 50 }),
    ("packets are 300 ms late", Impairment { delay: 300, jitter: 20, lost: 0 }),
];

/// The processes that delay and drop packets.
pub(super) struct Weather {
    net: Net,
    directory: PathBuf,
    makers: Vec<Process>,
}

impl Weather {
    pub(super) fn new(net: Net, directory: &Path) -> Self {
        Self { net, directory: directory.to_owned(), makers: Vec::new() }
    }

    pub(super) fn inject(&mut self, leader: usize, number: usize, rng: &mut Rng) -> Result<ActiveFault> {
        let (summary, impairment) = FAULTS[number % FAULTS.len()];
        let own =
            std::env::current_exe().context("cannot locate the chaos executable")?.display().to_string();
        for index in 0..self.net.managers() {
            let mut words = Net::inside(index).into_iter();
            let Impairment { delay, jitter, lost } = impairment;
            let command = format!("queue --delay {delay} --jitter {jitter} --lost {lost}");
            let mut maker = Process::new(Program {
                name: format!("the packet queue of m{}", index + 1),
                path: words.next().context("no program")?.into(),
                args: words
                    .chain([own.clone()])
                    .chain(command.split(' ').map(ToOwned::to_owned))
                    .map(Into::into)
                    .collect(),
                log: self.directory.join("weather.log"),
            });
            maker.start()?;
            self.makers.push(maker);
            // Without the queue process, packets pass unchanged.
            let queue = ["-j", "NFQUEUE", "--queue-num", &NUMBER.to_string(), "--queue-bypass"];
            self.net.filter(index, &[["-A", "INPUT", "-s", "10.77.0.0/28"].as_slice(), &queue].concat())?;
        }
        let span = Duration::from_millis(rng.between(SPAN.0, SPAN.1));
        Ok(ActiveFault { summary: format!("{summary} (m{} led)", leader + 1), victims: [].into(), span })
    }

    pub(super) async fn heal(&mut self) -> Result<()> {
        self.net.heal()?;
        for mut maker in self.makers.drain(..) {
            maker.must_run()?;
            maker.stop(LIMIT).await?;
        }
        Ok(())
    }
}
