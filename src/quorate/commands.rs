//! The command tree. Each module holds the arguments, examples and implementation of its command.

#[cfg(feature = "server")]
mod agent;
mod audit;
mod auth;
mod ca;
mod cluster;
mod completion;
mod compose;
mod context;
mod cp;
mod debug;
mod deployment;
#[cfg(feature = "server")]
mod dev;
#[cfg(feature = "server")]
mod doctor;
mod events;
mod gateway;
mod image;
mod job;
mod man;
#[cfg(feature = "server")]
mod manager;
#[cfg(test)]
#[cfg(feature = "server")]
mod manual;
mod network;
mod node;
mod notify;
pub(crate) mod parse;
mod port_forward;
mod quota;
mod raft;
mod rebalance;
#[cfg(test)]
#[cfg(feature = "server")]
mod reference;
mod registry;
mod secret;
mod service;
mod snapshot;
mod source;
mod status;
mod task;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
mod top;
mod ui;
mod verbs;
mod version;
mod volume;

use clap::{Parser, Subcommand};

#[cfg(feature = "server")]
pub(crate) use self::compose::worker::main as source_worker;
use self::job::JobCommand;
use self::task::TaskCommand;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::with_client;

#[cfg(feature = "server")]
const EXAMPLES: &str = "\
Examples:
  # Start a temporary cluster on this machine
  quorate dev
  # Or create a cluster on a Linux machine
  quorate cluster init --ssh root@m1 --package quorate.deb
  # Deploy the Compose file of this directory
  quorate compose up
  # Show what the loss of each machine would do to it
  quorate compose check";

#[cfg(not(feature = "server"))]
const EXAMPLES: &str = "\
This is the client-only build.

Examples:
  # Create a cluster on a Linux machine, and deploy a Compose file to it
  quorate cluster init --ssh root@m1 --package quorate.deb
  quorate compose up";

/// A highly available container orchestrator that runs your Compose files.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, after_help = EXAMPLES, arg_required_else_help = true, max_term_width = 120)]
#[command(mut_subcommands = verbs::add_spellings)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a single-node cluster for local development
    #[cfg(feature = "server")]
    Dev(dev::DevArgs),
    /// Submit job files and wait for the jobs to converge
    Run(job::run::RunArgs),
    /// Preview the changes and task placement for job files
    Plan(job::plan::PlanArgs),
    /// Show the status of the cluster, a stack or a job
    Status(status::StatusArgs),
    /// List tasks
    Ps(task::ls::PsArgs),
    /// Show the logs of a job or task
    Logs(task::logs::LogsArgs),
    /// Run a command in a task's container
    Exec(task::exec::ExecArgs),
    /// Copy files to and from tasks and volumes
    Cp(cp::CopyArgs),
    /// Reach the ports of a task from this machine
    PortForward(port_forward::PortForwardArgs),
    /// Show the resource usage of nodes or tasks
    Top(top::TopArgs),
    /// Serve the web UI on a local port, logged in as you
    Ui(ui::UiArgs),
    /// Stop jobs
    Stop(job::stop::StopArgs),
    /// Set the replica count of services
    Scale(job::scale::ScaleArgs),
    /// Deploy and manage Compose files
    Compose(Box<compose::ComposeArgs>),
    /// Deploy stacks from Git repositories
    #[command(subcommand)]
    Source(source::SourceCommand),
    /// Manage jobs and job files
    #[command(subcommand)]
    Job(JobCommand),
    /// Inspect and control deployments
    #[command(subcommand)]
    Deployment(deployment::DeploymentCommand),
    /// Manage tasks
    #[command(subcommand)]
    Task(TaskCommand),
    /// List the HTTP gateway's routes and manage its certificates
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    /// Show the addresses, ports and endpoints of jobs
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Manage networks
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manage configuration files for jobs
    #[command(subcommand)]
    Config(secret::ConfigCommand),
    /// Manage the registry logins of a namespace
    #[command(subcommand)]
    Registry(registry::RegistryCommand),
    /// Show which nodes keep the images of jobs
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Manage namespace quotas
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Manage nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Move tasks onto new or returned nodes
    #[command(subcommand)]
    Rebalance(rebalance::RebalanceCommand),
    /// Show changes to jobs, deployments, tasks, nodes and managers
    Events(events::EventsArgs),
    /// Send failures and recoveries to webhooks and Slack
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// Create, join and manage a cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Manage the certificate authority
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Log in, and manage access tokens and policies
    #[command(subcommand)]
    Auth(auth::AuthCommand),
    /// Show who changed what
    Audit(audit::AuditArgs),
    /// Back up and restore cluster state
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Inspect Raft consensus
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Check this machine's prerequisites and its connections to other nodes
    #[cfg(feature = "server")]
    Doctor(doctor::DoctorArgs),
    /// Collect diagnostics and change log levels
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Run a manager that is configured by hand
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Manager(manager::ManagerCommand),
    /// Run an agent that is configured by hand
    #[cfg(feature = "server")]
    #[command(subcommand)]
    Agent(agent::AgentCommand),
    /// Print the version
    #[command(after_help = version::EXAMPLES)]
    Version,
    /// Manage saved cluster connections
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Print a shell completion script
    Completion(completion::CompletionArgs),
    /// Generate man pages
    Man(man::ManArgs),
}

pub(crate) fn dispatch(global: Global, command: Command) -> Result<(), Failure> {
    match command {
        #[cfg(feature = "server")]
        Command::Dev(args) => dev::run(&args),
        Command::Run(args) => job::dispatch(global, JobCommand::Run(args)),
        Command::Plan(args) => job::dispatch(global, JobCommand::Plan(args)),
        Command::Status(args) => with_client(global, args, status::run),
        Command::Ps(args) => task::dispatch(global, TaskCommand::Ls(args)),
        Command::Logs(args) => task::dispatch(global, TaskCommand::Logs(args)),
        Command::Exec(args) => task::dispatch(global, TaskCommand::Exec(args)),
        Command::Cp(args) => with_client(global, args, cp::run),
        Command::PortForward(args) => with_client(global, args, port_forward::run),
        Command::Ui(args) => with_client(global, args, ui::run),
        Command::Top(args) => with_client(global, args, top::run),
        Command::Stop(args) => job::dispatch(global, JobCommand::Stop(args)),
        Command::Scale(args) => job::dispatch(global, JobCommand::Scale(args)),
        Command::Compose(args) => compose::dispatch(global, *args),
        Command::Source(command) => with_client(global, command, source::run),
        Command::Job(command) => job::dispatch(global, command),
        Command::Task(command) => task::dispatch(global, command),
        Command::Node(command) => node::dispatch(global, command),
        Command::Rebalance(command) => with_client(global, command, rebalance::run),
        Command::Deployment(command) => with_client(global, command, deployment::run),
        Command::Gateway(command) => with_client(global, command, gateway::run),
        Command::Service(command) => with_client(global, command, service::run),
        Command::Network(command) => with_client(global, command, network::run),
        Command::Registry(command) => with_client(global, command, registry::run),
        Command::Image(command) => with_client(global, command, image::run),
        Command::Quota(command) => with_client(global, command, quota::run),
        Command::Volume(command) => volume::dispatch(global, command),
        Command::Secret(command) => secret::dispatch(global, command),
        Command::Config(command) => secret::dispatch_config(global, command),
        Command::Ca(command) => with_client(global, command, ca::run),
        Command::Auth(command) => auth::dispatch(global, command),
        Command::Audit(args) => with_client(global, args, audit::run),
        Command::Events(args) => with_client(global, args, events::run),
        Command::Notify(command) => with_client(global, command, notify::run),
        Command::Cluster(command) => cluster::dispatch(global, command),
        Command::Snapshot(command) => snapshot::dispatch(global, command),
        Command::Raft(command) => with_client(global, command, raft::run),
        #[cfg(feature = "server")]
        Command::Doctor(args) => doctor::run(&global, &args),
        Command::Debug(command) => with_client(global, command, debug::run),
        #[cfg(feature = "server")]
        Command::Manager(manager::ManagerCommand::Run(args)) => manager::run(&args, global.security),
        #[cfg(feature = "server")]
        Command::Agent(command) => agent::dispatch(global, command),
        Command::Version => version::run(&global),
        Command::Context(command) => context::run(&global, command),
        Command::Completion(args) => completion::run(args.shell),
        Command::Man(args) => man::run(&args.dir),
    }
}
