//! Substitutes variables in one string.

use std::collections::BTreeSet;

use quorate_model::template::{self, is_runtime_variable};

use super::{Values, Variables, read_mapping, split_name, suggestion};
use crate::document::{Node, Report};
use crate::sops;

/// How much text variables may insert into one file.
const MAX_INSERTED_BYTES: usize = 4 << 20;
/// How deeply `${A:-${B}}` may nest.
const MAX_DEPTH: usize = 16;

/// When a field is interpolated. Files written for 0.1.0, which had no variables, must keep their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Always: a literal `${` never worked in the field.
    Always,
    /// With `variables:` or any variable flag.
    FreeText,
    /// With `variables:`. Otherwise only explicitly given names are replaced, and the rest is left to the shell.
    Command,
}

/// The variables of one file.
pub(crate) struct Interpolator<'a> {
    flags: &'a Variables,
    /// The current job's `variables:`, if it has that key.
    defaults: Option<Values>,
    used: &'a mut BTreeSet<String>,
    budget: usize,
    /// Whether the current job has runtime variables even without `variables:`.
    runtime: bool,
}

/// The result for one string.
#[derive(Default)]
pub(crate) struct Output {
    /// In a template field, every `$` that does not start a runtime variable is doubled.
    pub(crate) text: String,
    /// Describes the first reference that stayed literal, probably against the user's intent.
    pub(crate) warning: Option<String>,
    template: bool,
}

impl Output {
    fn literal(&mut self, text: &str) {
        if self.template {
            self.text += &template::escape(text);
        } else {
            self.text += text;
        }
    }
}

impl<'a> Interpolator<'a> {
    /// Every name that is looked up is added to `used`.
    pub(crate) fn new(flags: &'a Variables, used: &'a mut BTreeSet<String>) -> Self {
        Self { flags, defaults: None, used, budget: MAX_INSERTED_BYTES, runtime: false }
    }

    /// Switches to the defaults of the job `root`.
    pub(crate) fn start_job(&mut self, root: &Node, errors: &mut Report) {
        self.defaults = root.get("variables").map(|entry| read_mapping(&entry.node, errors));
        self.runtime =
            ["indexed", "periodic", "parameters", "payload"].iter().any(|key| root.get(key).is_some());
    }

    /// Interpolates `text`. `template` says whether the field allows runtime variables.
    pub(crate) fn interpolate(&mut self, text: &str, scope: Scope, template: bool) -> Result<Output, String> {
        let mut out = Output { template, ..Output::default() };
        self.expand(text, scope, 0, &mut out)?;
        Ok(out)
    }

    /// The value of a variable that must be defined.
    pub(crate) fn require(&mut self, name: &str) -> Result<String, String> {
        self.used.insert(name.to_owned());
        let Some(value) = self.get(name).cloned() else {
            let known = [&self.flags.vars, &self.flags.files].into_iter().chain(&self.defaults);
            let hint = suggestion(name, known.flat_map(Values::keys));
            return Err(format!(
                "variable {name} is not set{hint}: pass --var {name}=VALUE, --var-file or --env"
            ));
        };
        if sops::is_undecryptable(&value) {
            return Err(sops::refusal(&format!("variable {name}")));
        }
        self.budget = self.budget.checked_sub(value.len()).ok_or(
            "variables insert more than 4 MiB into this file: move the data into the image or a volume",
        )?;
        Ok(value)
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.flags
            .explicit(name)
            .or_else(|| self.flags.environment.get(name))
            .or_else(|| self.defaults.as_ref()?.get(name))
    }

    fn expand(&mut self, mut rest: &str, scope: Scope, depth: usize, out: &mut Output) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("variables are nested more than {MAX_DEPTH} deep"));
        }
        let enabled = match scope {
            Scope::Always => true,
            Scope::FreeText => self.defaults.is_some() || self.flags.any_flag,
            Scope::Command => self.defaults.is_some(),
        };
        while let Some((literal, after)) = rest.split_once('$') {
            out.literal(literal);
            rest = after;
            if let Some(after) = rest.strip_prefix('$') {
                out.literal(if enabled || self.starts_runtime_variable(after) { "$" } else { "$$" });
                rest = after;
                continue;
            }
            if let Some(inner) = rest.strip_prefix('{') {
                let (name, tail) = split_name(inner);
                if enabled
                    || self.starts_runtime_variable(rest)
                    || (self.flags.explicit(name).is_some() && !tail.starts_with('.'))
                {
                    let end = closing_brace(inner).ok_or("missing } after ${: write $${ for a literal ${")?;
                    self.reference(&inner[..end], scope, depth, out)?;
                    rest = &inner[end + 1..];
                    continue;
                }
                if out.warning.is_none() {
                    out.warning = literal_warning(inner, scope, out.template);
                }
            }
            out.literal("$");
        }
        out.literal(rest);
        Ok(())
    }

    fn starts_runtime_variable(&self, after_dollar: &str) -> bool {
        self.runtime && template::leading_variable(after_dollar).is_some()
    }

    /// Expands `${body}`.
    fn reference(&mut self, body: &str, scope: Scope, depth: usize, out: &mut Output) -> Result<(), String> {
        if is_runtime_variable(body) {
            if !out.template {
                return Err(format!("runtime variables such as ${{{body}}} are not available in this field"));
            }
            out.text += &format!("${{{body}}}");
            return Ok(());
        }
        let (name, tail) = split_name(body);
        let modifier = tail.strip_prefix(':').unwrap_or(tail);
        if name.is_empty() || !(tail.is_empty() || modifier.starts_with(['-', '?', '+'])) {
            return Err(format!(
                "invalid variable ${{{body}}}: use ${{NAME}}, ${{NAME:-default}} or ${{NAME:?message}}, \
                 or write $$ for a literal $"
            ));
        }
        self.used.insert(name.to_owned());
        // With a colon, an empty value counts as unset.
        let set = self.get(name).is_some_and(|value| !(value.is_empty() && tail.starts_with(':')));
        match (modifier.split_at_checked(1), set) {
            (Some(("-", word)), false) | (Some(("+", word)), true) => {
                self.expand(word, scope, depth + 1, out)
            }
            (Some(("+", _)), false) => Ok(()),
            (Some(("?", "")), false) => Err(format!("variable {name} is required: pass --var {name}=VALUE")),
            (Some(("?", message)), false) => Err(format!("variable {name} is required: {message}")),
            _ => self.require(name).map(|value| out.literal(&value)).map_err(|error| match set {
                true => error,
                false => format!("{error}, or write $${{{name}}} to keep it literal"),
            }),
        }
    }
}

/// The offset of the `}` that closes a brace opened just before `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1_usize;
    text.bytes().position(|byte| {
        open = open + usize::from(byte == b'{') - usize::from(byte == b'}');
        open == 0
    })
}

/// The warning for a `${` followed by `inner` in a field that is not interpolated.
fn literal_warning(inner: &str, scope: Scope, template: bool) -> Option<String> {
    let body = &inner[..inner.find(['}', '$'])?];
    let (name, tail) = split_name(body);
    let suspicious = if tail.starts_with('.') {
        template
            && is_runtime_variable(body)
            && template::VARIABLES
                .iter()
                .chain(&template::RUN_VARIABLES)
                .any(|known| split_name(known).0 == name)
    } else {
        scope == Scope::FreeText && !name.is_empty()
    };
    suspicious
        .then(|| format!("${{{body}}} is kept literally; add `variables: {{}}` to the job to substitute it"))
}
