//! Command-line arguments.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum as _};
use quorate_chaos::bench;
use quorate_chaos::drills::bed::Script;
use quorate_chaos::drills::faults::Kind;
use quorate_chaos::drills::secure::Scenario;
use quorate_chaos::harness::faults::queue::Impairment;
use quorate_chaos::harness::runtime::Choice;

/// Run the demo, fault drills and benchmarks against a real local cluster.
#[derive(Debug, Parser)]
#[command(name = "chaos", version)]
pub(crate) struct Cli {
    /// The executable under test.
    #[arg(long, value_name = "FILE", default_value = "target/release/quorate")]
    pub(crate) quorate: PathBuf,
    /// Root of the source tree.
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) root: PathBuf,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show a job surviving the loss of the leader.
    Demo(DemoArgs),
    /// Repeatedly kill the leader under writes, then check the history.
    KillLeader(KillLeaderArgs),
    /// Kill, pause and disconnect agents, and crash a task while all managers are down.
    KillAgents(KillAgentsArgs),
    /// Check that watches miss, repeat and reorder nothing across leader kills.
    Watch(WatchArgs),
    /// Submit jobs at ten times the sustainable rate, while a node dies.
    Overload(OverloadArgs),
    /// Destroy managers and their disks, then execute the recovery runbooks.
    Recover(RecoverArgs),
    /// Update, roll back and drain an HTTP service across leader kills, counting the replicas that respond.
    Deploy(DeployArgs),
    /// Kill, freeze and restart a host's Docker engine, with and without live-restore.
    Engine(BedArgs),
    /// Run the example stack under Docker Compose, `quorate dev` and three hosts of the test bed.
    Compose(BedArgs),
    /// Form an mTLS cluster of five hosts with the manual's commands, run a drill on it and search it for a secret.
    Secure(SecureArgs),
    /// Run a command against the hosts of a test bed, empty or joined into a cluster.
    Bed {
        #[command(flatten)]
        script: Script,
        #[command(flatten)]
        bed: BedArgs,
    },
    /// Test the API with grpcio, connect-python and curl, across a leader kill.
    Foreign(ForeignArgs),
    /// Restart managers one by one behind the shipped HAProxy and nginx configurations.
    Balance(BalanceArgs),
    /// Pause and resume managers (SIGSTOP, SIGCONT).
    Pause(FaultArgs),
    /// Partition five managers, symmetrically and one way.
    Partition(FaultArgs),
    /// Delay, reorder and drop packets between managers.
    Weather(FaultArgs),
    /// Inject power loss, sync failures, full and slow disks, and corruption.
    Disk(FaultArgs),
    /// Make manager clocks jump, and run fast or slow.
    Clock(FaultArgs),
    /// Run the same faults against Quorate and etcd, to validate the harness.
    Control(ControlArgs),
    /// Delay and drop packets in one network namespace (internal).
    #[command(hide = true)]
    Queue(Impairment),
    /// Send the HTTPS load that standard input describes (internal).
    #[command(hide = true)]
    HttpsLoad,
    /// Run the benchmarks.
    Bench(BenchArgs),
}

impl Command {
    /// The kind of fault, if this is one of the manager fault drills.
    pub(crate) const fn faults(&self) -> Option<Kind> {
        match self {
            Self::Pause(_) => Some(Kind::Pause),
            Self::Partition(_) => Some(Kind::Partition),
            Self::Weather(_) => Some(Kind::Weather),
            Self::Disk(_) => Some(Kind::Disk),
            Self::Clock(_) => Some(Kind::Clock),
            _ => None,
        }
    }

    /// Whether it needs private network and mount namespaces.
    pub(crate) fn needs_namespaces(&self) -> bool {
        matches!(
            self,
            Self::Control(_)
                | Self::Bed { .. }
                | Self::Deploy(_)
                | Self::Compose(_)
                | Self::Engine(_)
                | Self::Secure(_)
        ) || self.faults().is_some_and(Kind::needs_namespaces)
    }
}

#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Exit at the end instead of leaving the cluster up until Ctrl-C.
    #[arg(long)]
    pub(crate) exit: bool,
    /// Runtime of the demo job.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) runtime: Choice,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct KillLeaderArgs {
    /// Number of kills.
    #[arg(long, default_value_t = 20)]
    pub(crate) rounds: u32,
    /// Runtime of the long-running tasks that must survive the drill.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) runtime: Choice,
    /// Number of long-running tasks.
    #[arg(long, default_value_t = 6)]
    pub(crate) standing: u32,
    /// Number of concurrent writers.
    #[arg(long, default_value_t = 8)]
    pub(crate) writers: usize,
    /// Pause between a writer's jobs, in milliseconds.
    #[arg(long, default_value_t = 20)]
    pub(crate) rest: u64,
    /// Share of the writes that are sent twice under one request id, to different managers.
    #[arg(long, default_value_t = 0.3)]
    pub(crate) again: f64,
    /// Seconds after which a silent node counts as down.
    #[arg(long, default_value_t = 5)]
    pub(crate) lease: u64,
    /// Milliseconds between the writes that measure a recovery (default: 5, which overloads an emulated manager).
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(5..))]
    pub(crate) probe_interval: Option<u64>,
    /// Another executable for the third manager, which joins over mTLS, leads every other round and must have the same state digest.
    #[arg(long, value_name = "FILE")]
    pub(crate) mixed_with: Option<PathBuf>,
    /// Seed of the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct KillAgentsArgs {
    /// Number of agent kills.
    #[arg(long, default_value_t = 6)]
    pub(crate) rounds: usize,
    /// Rounds of kills, pauses and disconnections under load; 7 cover every kind.
    #[arg(long, default_value_t = 7)]
    pub(crate) faults: usize,
    /// Seed of the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Runtime of the long-running tasks that must survive the drill.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) runtime: Choice,
    /// Number of long-running tasks.
    #[arg(long, default_value_t = 6)]
    pub(crate) standing: u32,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Number of leader kills.
    #[arg(long, default_value_t = 100)]
    pub(crate) rounds: u32,
    /// Initial number of watchers; as many more join during the drill.
    #[arg(long, default_value_t = 6)]
    pub(crate) watchers: usize,
    /// Number of concurrent writers.
    #[arg(long, default_value_t = 4)]
    pub(crate) writers: usize,
    /// Seed of the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct OverloadArgs {
    /// Tasks of each submitted job. With few, the rate is more than the harness can offer beside the cluster on two cores.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) tasks_per_job: u32,
    /// Seconds for which the excessive rate is offered.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(30..))]
    pub(crate) seconds: u64,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Runtime of the long-running tasks that must survive the drill.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) runtime: Choice,
    /// Number of long-running tasks.
    #[arg(long, default_value_t = 6)]
    pub(crate) standing: u32,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BedArgs {
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Seed of the moments at which the leader is killed (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    #[command(flatten)]
    pub(crate) bed: BedArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SecureArgs {
    /// What to run on the cluster.
    #[arg(value_enum)]
    pub(crate) scenario: Scenario,
    /// Number of kills in kill-leader.
    #[arg(long, default_value_t = 5)]
    pub(crate) rounds: u32,
    /// Seed of the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    #[command(flatten)]
    pub(crate) bed: BedArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ForeignArgs {
    /// Python interpreter with the client packages (`chaos/drill.sh foreign` creates one).
    #[arg(long, value_name = "FILE")]
    pub(crate) python: PathBuf,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FaultArgs {
    /// Number of faults; the kinds rotate.
    #[arg(long, default_value_t = 9)]
    pub(crate) rounds: usize,
    /// Seed of fault durations and the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ControlArgs {
    /// Number of faults per cluster; the kinds rotate.
    #[arg(long, default_value_t = 10)]
    pub(crate) rounds: usize,
}

#[derive(Debug, Args)]
pub(crate) struct BalanceArgs {
    /// Number of rolling restarts.
    #[arg(long, default_value_t = 1)]
    pub(crate) laps: u32,
    /// Seed of the workload (default: random; always printed).
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Keep logs, configuration and data afterwards.
    #[arg(long)]
    pub(crate) keep: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Rounds; medians are printed.
    #[arg(long, default_value_t = 5)]
    pub(crate) rounds: u32,
    /// Replicas of one job.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) replicas: u32,
    /// Fake agents.
    #[arg(long, default_value_t = 10)]
    pub(crate) agents: u32,
    /// Numbers of clients that write or read at once.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1000")]
    pub(crate) clients: Vec<usize>,
    /// Seconds of each round of writes, reads or watches.
    #[arg(long, default_value_t = 2)]
    pub(crate) seconds: u64,
    /// Watchers of one writer.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) watchers: usize,
    /// Number of leader failures of each kind.
    #[arg(long, default_value_t = 50)]
    pub(crate) kills: u32,
    /// Number of tasks (keys, for etcd) in the restart benchmark, and of replicas in the repair benchmark.
    #[arg(long, default_value_t = 1_000_000)]
    pub(crate) objects: u32,
    /// An optimized executable of the last release, which the scale, recovery, idle and authorized benchmarks measure in alternating rounds.
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// Tasks in the scale benchmark's last round, as a multiple of --tasks; 1 omits that round.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) growth: u32,
    /// Fake agents in the fleet benchmark; each needs a file descriptor in two processes (ulimit -n).
    #[arg(long, default_value_t = 5_000)]
    pub(crate) fleet: u32,
    /// The part of the network map that each of them receives.
    #[arg(long, value_name = "PART", default_value = "own")]
    pub(crate) fleet_map: bench::fleet::FleetMap,
    /// Tasks that run on the fleet and are listed.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) tasks: u32,
    /// Seconds for which an idle fleet or idle managers are measured.
    #[arg(long, default_value_t = 10)]
    pub(crate) window: u64,
    /// Seconds of full CPU load in the elections benchmark.
    #[arg(long, default_value_t = 60)]
    pub(crate) busy: u64,
    /// What to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = bench::Part::value_variants().to_vec())]
    pub(crate) parts: Vec<bench::Part>,
}
