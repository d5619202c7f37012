//! The properties of a node that placement rules can refer to.

use std::{borrow::Cow, cmp::Ordering, fmt};

use super::version;
use crate::{Node, RuntimeKind, pool::DEFAULT_POOL, quantity};

/// A property of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attribute {
    /// `node.name`
    Name,
    /// `node.os`, e.g. `linux`
    Os,
    /// `node.arch`, e.g. `x86_64`
    Arch,
    /// `node.role`: `manager` or `agent`
    Role,
    /// `node.hostname`
    Hostname,
    /// `node.labels.KEY`
    Label(String),
    /// `node.id`
    Id,
    /// `node.kernel`: the kernel release
    Kernel,
    /// `node.zone`: the label `zone`
    Zone,
    /// `node.pool`: `default` unless the node is in a pool
    Pool,
    /// `node.runtime.NAME.version`
    RuntimeVersion(RuntimeKind),
    /// `node.runtime.NAME.healthy`: `true` or `false`
    RuntimeHealthy(RuntimeKind),
    /// `node.resources.cpu`: the unreserved cores
    Cpu,
    /// `node.resources.memory`: the unreserved bytes. The tasks' memory limit does not count, so that a node that
    /// begins to report one keeps its tasks.
    Memory,
}

/// The attributes without a parameter, by their name after `node.`.
static FIXED: [(&str, Attribute); 11] = [
    ("id", Attribute::Id),
    ("name", Attribute::Name),
    ("hostname", Attribute::Hostname),
    ("role", Attribute::Role),
    ("os", Attribute::Os),
    ("arch", Attribute::Arch),
    ("kernel", Attribute::Kernel),
    ("zone", Attribute::Zone),
    ("pool", Attribute::Pool),
    ("resources.cpu", Attribute::Cpu),
    ("resources.memory", Attribute::Memory),
];

impl Node {
    /// Its failure domain: the label `zone`.
    #[must_use]
    pub fn zone(&self) -> Option<&str> {
        self.label("zone")
    }
}

impl Attribute {
    /// Its value on `node`, if the node has it.
    #[must_use]
    pub fn of<'a>(&self, node: &'a Node) -> Option<Cow<'a, str>> {
        let facts = &node.facts;
        Some(match self {
            Self::Name => node.name.as_str().into(),
            Self::Os => facts.os.as_str().into(),
            Self::Arch => facts.arch.as_str().into(),
            Self::Role if node.manager => "manager".into(),
            Self::Role => "agent".into(),
            Self::Hostname => facts.hostname.as_str().into(),
            Self::Label(key) => node.label(key)?.into(),
            Self::Id => node.id.to_string().into(),
            Self::Kernel if facts.kernel.is_empty() => return None,
            Self::Kernel => facts.kernel.as_str().into(),
            Self::Zone => node.zone()?.into(),
            Self::Pool => node.pool().unwrap_or(DEFAULT_POOL).into(),
            Self::RuntimeVersion(kind) => facts.runtimes.get(kind)?.as_str().into(),
            Self::RuntimeHealthy(kind) if facts.runtimes.contains_key(kind) => "true".into(),
            Self::RuntimeHealthy(_) => "false".into(),
            Self::Cpu => quantity::cpu(facts.unreserved().cpu_millis).into(),
            Self::Memory => facts.unreserved().memory_bytes.to_string().into(),
        })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(key) = text.strip_prefix("node.labels.") {
            let legal = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
            if key.is_empty() || !key.chars().all(legal) {
                return Err(format!("invalid label key {key:?}: letters, digits and -_./ are allowed"));
            }
            return Ok(Self::Label(key.to_owned()));
        }
        if let Some(rest) = text.strip_prefix("node.runtime.") {
            let (name, property) = rest.split_once('.').unwrap_or((rest, ""));
            return match (RuntimeKind::from_word(name), property) {
                (Some(kind), "version") => Ok(Self::RuntimeVersion(kind)),
                (Some(kind), "healthy") => Ok(Self::RuntimeHealthy(kind)),
                (Some(_), _) => Err(format!("unknown attribute {text:?}: a runtime has version and healthy")),
                (None, _) => Err(format!("unknown runtime {name:?}: expected docker or process")),
            };
        }
        let named = |name: &str| FIXED.iter().find(|(known, _)| *known == name).map(|(_, one)| one.clone());
        text.strip_prefix("node.").and_then(named).ok_or_else(|| match named(text) {
            Some(meant) => format!("unknown attribute {text:?}; did you mean {meant}?"),
            None => format!(
                "unknown attribute {text:?}: expected node.labels.KEY, node.runtime.NAME.{{version,healthy}} or node.{{{}}}",
                FIXED.each_ref().map(|(name, _)| *name).join(",")
            ),
        })
    }

    /// Checks a value that the attribute is compared with, and returns its canonical spelling.
    pub(crate) fn operand(&self, value: &str) -> Result<String, String> {
        let lower = value.to_ascii_lowercase();
        match (self, lower.as_str()) {
            (Self::Role, "worker") => Ok("agent".to_owned()),
            (Self::Role, "manager" | "agent") | (Self::RuntimeHealthy(_), "true" | "false") => Ok(lower),
            (Self::Role, _) => Err(format!("unknown role {value:?}: expected manager or agent")),
            (Self::RuntimeHealthy(_), _) => Err(format!("expected true or false, found {value:?}")),
            (Self::Id, _) => value
                .parse::<u32>()
                .map(|id| id.to_string())
                .map_err(|_| format!("invalid node ID {value:?}: use a number, or node.name")),
            (Self::Cpu, _) => quantity::parse_cpu("", value).map(quantity::cpu).map_err(|error| error.reason),
            (Self::Memory, _) => {
                quantity::parse_memory("", value).map(|_| value.to_owned()).map_err(|error| error.reason)
            }
            _ => Ok(value.to_owned()),
        }
    }

    pub(super) fn is_version(&self) -> bool {
        matches!(self, Self::Kernel | Self::RuntimeVersion(_))
    }

    pub(crate) fn equal(&self, actual: &str, operand: &str) -> bool {
        match self {
            Self::Memory => self.compare(actual, operand).is_some_and(Ordering::is_eq),
            _ => actual == operand,
        }
    }

    /// Orders sizes, versions and numbers by value, and other operands as strings.
    pub(super) fn compare(&self, actual: &str, operand: &str) -> Option<Ordering> {
        let number = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
        if *self == Self::Memory {
            Some(actual.parse::<u64>().ok()?.cmp(&quantity::parse_memory("", operand).ok()?))
        } else if self.is_version() {
            version::compare(actual, &version::parse(operand)?)
        } else if let Some(operand) = number(operand) {
            number(actual)?.partial_cmp(&operand)
        } else {
            Some(actual.cmp(operand))
        }
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(key) => write!(f, "node.labels.{key}"),
            Self::RuntimeVersion(kind) => write!(f, "node.runtime.{}.version", kind.as_str()),
            Self::RuntimeHealthy(kind) => write!(f, "node.runtime.{}.healthy", kind.as_str()),
            _ => {
                FIXED.iter().filter(|(_, one)| one == self).try_for_each(|(name, _)| write!(f, "node.{name}"))
            }
        }
    }
}
