//! Runtime variables such as `${task.slot}`, which the agent expands when it creates a container.
//!
//! Only containers that set `expand_variables` are expanded. In their command, arguments, environment values and the
//! fields whose rule says `template`, `${a.b}` is a variable and `$$` is a dollar sign. Any other `$` is literal.

use std::{collections::BTreeMap, convert::Infallible};

use crate::{
    ContainerSpec, InvalidList, JobSpec, JobVersion, Name, NodeFacts, Port, Slot, TaskId, batch, options,
};

/// The runtime variables, for messages and documentation.
pub const VARIABLES: [&str; 13] = [
    "job.name",
    "job.namespace",
    "job.version",
    "task.id",
    "task.slot",
    "task.number",
    "task.index",
    "node.name",
    "node.hostname",
    "node.os",
    "node.arch",
    "node.labels.KEY",
    "port.NAME",
];

/// The variables that get their values when a run of a periodic or parameterized job is created.
pub const RUN_VARIABLES: [&str; 4] = ["param.NAME", "run.number", "run.time", "run.time:FORMAT"];

/// The values of the runtime variables for one task.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The job's namespace.
    pub namespace: &'a Name,
    /// The job's name.
    pub job: &'a Name,
    /// The job version that the task was created from.
    pub version: JobVersion,
    /// The task.
    pub task: TaskId,
    /// The task's slot.
    pub slot: Slot,
    /// The node's name.
    pub node: &'a Name,
    /// The node's host name, operating system, architecture and labels.
    pub facts: &'a NodeFacts,
    /// The job's ports.
    pub ports: &'a BTreeMap<Name, Port>,
}

impl Context<'_> {
    fn value(&self, variable: &str) -> Result<String, String> {
        if let Some(key) = variable.strip_prefix("node.labels.") {
            return self.facts.labels.get(key).cloned().ok_or_else(|| {
                format!("node {} has no label {key:?}: add the label or a placement constraint", self.node)
            });
        }
        Ok(match variable {
            "job.name" => self.job.to_string(),
            "job.namespace" => self.namespace.to_string(),
            "job.version" => self.version.0.to_string(),
            "task.id" => self.task.to_string(),
            "task.slot" | "task.index" => self.slot.0.to_string(),
            "task.number" => (u64::from(self.slot.0) + 1).to_string(),
            "node.name" => self.node.to_string(),
            "node.hostname" => self.facts.hostname.clone(),
            "node.os" => self.facts.os.clone(),
            "node.arch" => self.facts.arch.clone(),
            _ => return port_value(self.ports, variable),
        })
    }
}

/// `port.NAME` is the port published on the task's own node, or else the container port. Any other name is an error.
fn port_value(ports: &BTreeMap<Name, Port>, variable: &str) -> Result<String, String> {
    let Some(name) = variable.strip_prefix("port.") else {
        let known = [VARIABLES.as_slice(), RUN_VARIABLES.as_slice()].concat().join(", ");
        return Err(format!("unknown runtime variable ${{{variable}}}: use one of {known}"));
    };
    let port = name.parse::<Name>().ok().and_then(|name| ports.get(&name));
    let port = port.ok_or_else(|| format!("the job has no port {name:?}: add it under ports"))?;
    Ok(port.host.filter(|_| !port.is_ingress()).unwrap_or(port.container).to_string())
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-/".contains(c)
}

/// Whether the text between `${` and `}` has the form of a runtime variable: a word, a dot and a name.
#[must_use]
pub fn is_runtime_variable(name: &str) -> bool {
    time_format(name).is_some()
        || name.split_once('.').is_some_and(|(scope, rest)| {
            !scope.is_empty()
                && scope.chars().all(|c| c.is_ascii_alphabetic())
                && rest.chars().all(is_name_char)
        })
}

/// The runtime variable at the start of the text that follows a `$`, and the rest of that text.
#[must_use]
pub fn leading_variable(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('{')?;
    let (name, tail) = inner.split_at(inner.find(['}', '$'])?);
    tail.strip_prefix('}').filter(|_| is_runtime_variable(name)).map(|tail| (name, tail))
}

/// The strftime format of a `run.time` variable. The default is RFC 3339.
pub(crate) fn time_format(variable: &str) -> Option<&str> {
    match variable.strip_prefix("run.time")? {
        "" => Some("%Y-%m-%dT%H:%M:%S%:z"),
        rest => rest.strip_prefix(':').filter(|format| !format.contains('$')),
    }
}

/// The template that expands to exactly `text`.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

/// Expands one string. Values are not expanded again.
pub(crate) fn substitute(
    text: &str,
    value: impl Fn(&str) -> Result<String, String>,
) -> Result<String, String> {
    rewrite(text, "$", value)
}

/// Replaces each variable with its value, and each literal dollar sign with `dollar`.
fn rewrite<E>(
    text: &str,
    dollar: &str,
    mut value: impl FnMut(&str) -> Result<String, E>,
) -> Result<String, E> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((literal, after)) = rest.split_once('$') {
        out += literal;
        if let Some((name, tail)) = leading_variable(after) {
            out += &value(name)?;
            rest = tail;
        } else {
            out += dollar;
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    Ok(out + rest)
}

/// Calls `edit` with the path and value of every string of the container that may contain runtime variables.
pub fn for_each_template(container: &mut ContainerSpec, mut edit: impl FnMut(&str, &mut String)) {
    for (field, list) in [("command", &mut container.command), ("args", &mut container.args)] {
        for (index, text) in list.iter_mut().enumerate() {
            edit(&format!("{field}[{index}]"), text);
        }
    }
    for (key, text) in &mut container.env {
        edit(&format!("env.{key}"), text);
    }
    options::edit_strings(&mut container.options, |field, text| {
        if field.template {
            edit(field.name, text);
        }
    });
}

/// Replaces the variables that have a value with that literal text, and leaves the others to the agent.
pub(crate) fn bind(container: &mut ContainerSpec, mut value: impl FnMut(&str) -> Option<String>) {
    if !std::mem::replace(&mut container.options.expand_variables, true) {
        return for_each_template(container, |_, text| *text = escape(text));
    }
    for_each_template(container, |_, text| {
        let Ok(bound) = rewrite::<Infallible>(text, "$$", |name| {
            Ok(value(name).map_or_else(|| format!("${{{name}}}"), |value| escape(&value)))
        });
        *text = bound;
    });
}

/// The variables that a container uses, each with the path of one use.
pub(crate) fn variables_of(container: &ContainerSpec) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let _expanded = expand_with(container, |path, variable| {
        found.insert(variable.to_owned(), path.to_owned());
        Ok(String::new())
    });
    found
}

/// `value` gets the path of a field and a variable in it.
fn expand_with(
    container: &ContainerSpec,
    mut value: impl FnMut(&str, &str) -> Result<String, String>,
) -> Result<ContainerSpec, InvalidList> {
    let mut container = container.clone();
    let mut errors = InvalidList::default();
    if std::mem::take(&mut container.options.expand_variables) {
        for_each_template(&mut container, |path, text| match rewrite(text, "$", |name| value(path, name)) {
            Ok(expanded) => *text = expanded,
            Err(reason) => errors.push(path, reason),
        });
    }
    errors.into_result().map(|()| container)
}

/// The container with its runtime variables expanded; unchanged unless it sets `expand_variables`.
///
/// # Errors
/// Each field with a variable that has no value, such as a label that the node lacks.
pub fn expand(container: &ContainerSpec, context: &Context<'_>) -> Result<ContainerSpec, InvalidList> {
    expand_with(container, |_, variable| context.value(variable))
}

/// The host name that the container gets, if it sets one and its variables have values.
#[must_use]
pub fn hostname(container: &ContainerSpec, context: &Context<'_>) -> Option<String> {
    let name = Some(&container.options.hostname).filter(|name| !name.is_empty())?;
    if container.options.expand_variables {
        return substitute(name, |variable| context.value(variable)).ok();
    }
    Some(name.clone())
}

/// Checks that the container uses only variables that exist.
pub(crate) fn check(container: &ContainerSpec, spec: &JobSpec) -> Result<(), InvalidList> {
    let placeholder = |path: &str, variable: &str| {
        if let Some(checked) = batch::check_variable(spec, path, variable) {
            return checked.map(|()| String::new());
        }
        let label = variable.strip_prefix("node.labels.").is_some_and(crate::node::legal_label_key);
        if label || (VARIABLES.contains(&variable) && !variable.starts_with("port.")) {
            return Ok(String::new());
        }
        port_value(&spec.ports, variable)
    };
    expand_with(container, placeholder).map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn expanded(text: &str, expand_variables: bool) -> Result<String, InvalidList> {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let context = Context {
            namespace: &name("shop"),
            job: &name("web"),
            version: JobVersion(3),
            task: TaskId(7),
            slot: Slot(2),
            node: &name("n1"),
            facts: &NodeFacts {
                hostname: "box".into(),
                os: "linux".into(),
                arch: "arm".into(),
                labels: [("KEY".into(), "${task.id}".into())].into(),
                ..NodeFacts::default()
            },
            ports: &[(name("http"), Port { container: 80, host: Some(8080), ..Port::default() })].into(),
        };
        let mut container = ContainerSpec { args: vec![text.into()], ..ContainerSpec::default() };
        container.options.hostname = text.into();
        container.options.expand_variables = expand_variables;
        let container = expand(&container, &context)?;
        assert_eq!(container.args[0], container.options.hostname);
        Ok(container.options.hostname)
    }

    #[test]
    fn every_documented_variable_has_a_value() {
        let all = VARIABLES.map(|name| format!("${{{name}}}")).join(" ").replace("NAME", "http");
        assert_eq!(expanded(&all, true).unwrap(), "web shop 3 t7 2 3 2 n1 box linux arm ${task.id} 8080");
    }

    #[test]
    fn shell_syntax_is_literal_and_nothing_expands_unless_enabled() {
        let text = "$A ${HOME} ${f%.txt} $${task.id} $$${task.slot} ${task.id";
        assert_eq!(expanded(text, true).unwrap(), "$A ${HOME} ${f%.txt} ${task.id} $2 ${task.id");
        assert_eq!(expanded(text, false).unwrap(), text);
    }

    #[test]
    fn a_missing_label_names_the_field_and_the_node() {
        let error = expanded("${node.labels.zone}", true).unwrap_err().to_string();
        assert!(error.starts_with("args[0]: node n1 has no label \"zone\""), "{error}");
    }

    proptest! {
        #[test]
        fn escaped_text_expands_to_itself(text in r"(\$|\{|\}|task\.id|é){0,12}") {
            prop_assert_eq!(expanded(&escape(&text), true).unwrap(), text);
        }
    }
}
