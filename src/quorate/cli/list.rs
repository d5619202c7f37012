//! Options for filtering, sorting and watching lists.

use clap::Args;

use crate::render::table::Filter;

/// Flags shared by the commands that print lists.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ListArgs {
    /// Filter by labels, such as app=web,tier!=db
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub(crate) selector: Option<String>,
    /// Filter by column, such as status=running,pending or node!=n1; repeatable, all must match
    #[arg(long = "filter", value_name = "COLUMN=VALUE,…")]
    pub(crate) filters: Vec<Filter>,
    /// Sort by this column; prefix it with - for descending order
    #[arg(long, value_name = "COLUMN", allow_hyphen_values = true)]
    pub(crate) sort_by: Option<String>,
    /// Show these columns, in this order
    #[arg(long, value_name = "COLUMN,…", value_delimiter = ',')]
    pub(crate) columns: Vec<String>,
    /// Omit the header row
    #[arg(long)]
    pub(crate) no_headers: bool,
    /// Watch for changes until Ctrl-C
    #[arg(short, long)]
    pub(crate) watch: bool,
}
