//! The flags of the commands that set up a node or act on its directory.

use std::path::PathBuf;

use clap::Args;
use clap::builder::FalseyValueParser;
#[cfg(feature = "server")]
use quorate_daemon::node::dir::NodeDir;
use quorate_daemon_shared::NodeOptions;

#[derive(Debug, Args)]
pub(crate) struct SetupArgs {
    #[command(flatten)]
    pub(crate) options: NodeOptions,
    #[command(flatten)]
    pub(crate) dir: DirArgs,
    /// Run the node in this process instead of installing a systemd service
    #[arg(long, env = "QUORATE_FOREGROUND", value_parser = FalseyValueParser::new())]
    pub(crate) foreground: bool,
    /// Directory for the systemd unit [default: /etc/systemd/system]
    #[arg(long, value_name = "DIR")]
    pub(crate) unit_dir: Option<PathBuf>,
    #[cfg(feature = "server")]
    #[command(flatten)]
    pub(crate) log: quorate_daemon::config::flags::LogArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DirArgs {
    /// Directory for the node's configuration, keys and state [default: /var/lib/quorate/node for root, else
    /// ~/.local/share/quorate/node]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

#[cfg(feature = "server")]
impl DirArgs {
    pub(crate) fn locate(&self) -> Result<NodeDir, super::failure::Failure> {
        Ok(NodeDir::locate(self.data_dir.as_deref())?)
    }
}
