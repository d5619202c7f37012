//! Derives the spec of a run from its template.

use std::collections::BTreeMap;

use super::MAX_PAYLOAD_BYTES;
use crate::{
    ImagePull, Invalid, InvalidList, JobSpec, Name, name::MAX_NAME, options::DataReference, task::cut,
    template,
};

/// The name under which a payload is delivered like a config. No config can have it.
pub const PAYLOAD_SOURCE: &str = "run:payload";
/// The environment variable with the path of the payload.
pub const PAYLOAD_VARIABLE: &str = "QUORATE_PAYLOAD_FILE";
pub(super) const MAX_PARAMETER_BYTES: usize = 16 << 10;
const DEFAULT_PAYLOAD_BYTES: u64 = 16 << 10;
/// How much text variables may insert into one run.
const MAX_INSERTED_BYTES: usize = 64 << 10;
/// The `keepFinished` of runs whose template has no schedule.
const DEFAULT_RETENTION: &str = "24h";

/// The values of one run's variables.
#[derive(Debug, Clone, Copy)]
pub struct RunValues<'a> {
    /// `run.number`.
    pub number: u64,
    /// From [`JobSpec::run_parameters`].
    pub parameters: &'a BTreeMap<String, String>,
    /// From [`super::Schedule::times`].
    pub times: &'a BTreeMap<String, String>,
}

impl RunValues<'_> {
    fn get(&self, variable: &str) -> Option<String> {
        match variable.strip_prefix("param.") {
            Some(name) => self.parameters.get(name).cloned(),
            None if variable == "run.number" => Some(self.number.to_string()),
            None => self.times.get(variable).cloned(),
        }
    }
}

/// `TEMPLATE-run-NUMBER`, with the template's name shortened to fit.
///
/// # Errors
/// None for a valid template name.
pub fn run_name(template: &Name, number: u64) -> Result<Name, Invalid> {
    let suffix = format!("-run-{number}");
    Name::parse("name", &format!("{}{suffix}", cut(template.as_str(), MAX_NAME - suffix.len())))
}

/// The name without its suffix, if it has the form of a [`run_name`].
#[must_use]
pub fn run_stem(name: &Name) -> Option<Name> {
    let (stem, _) = name.as_str().rsplit_once("-run-").filter(|(_, number)| number.parse::<u64>().is_ok())?;
    stem.trim_end_matches('-').parse().ok()
}

/// The reference that makes an agent fetch the payload.
#[must_use]
pub fn payload_reference() -> DataReference {
    DataReference { name: PAYLOAD_SOURCE.into(), target: "run/quorate-payload".into(), ..Default::default() }
}

/// Checks the limits that hold for every template.
///
/// # Errors
/// The parameters or the payload are too large.
pub fn check_input_size(parameters: &BTreeMap<String, String>, payload_bytes: usize) -> Result<(), Invalid> {
    if parameters.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_PARAMETER_BYTES {
        let reason = format!("names and values exceed {} KiB: use a payload", MAX_PARAMETER_BYTES >> 10);
        return Err(Invalid::new("parameters", reason));
    }
    if payload_bytes > MAX_PAYLOAD_BYTES {
        let reason = format!("exceeds {} KiB: pass the data's location instead", MAX_PAYLOAD_BYTES >> 10);
        return Err(Invalid::new("payload", reason));
    }
    Ok(())
}

pub(super) fn unknown_parameter(spec: &JobSpec, name: &str) -> String {
    let known: Vec<&str> = spec.job_options.parameters.iter().map(|one| one.name.as_str()).collect();
    let known = if known.is_empty() { "no parameters".to_owned() } else { known.join(", ") };
    format!("unknown parameter {:?}: the job declares {}", cut(name, 100), cut(&known, 1000))
}

impl JobSpec {
    /// Checks the input of a run, and returns the value of every parameter.
    ///
    /// # Errors
    /// Unknown or missing parameters, and a payload that is missing, unexpected or too large.
    pub fn run_parameters(
        &self,
        given: &BTreeMap<String, String>,
        payload_bytes: usize,
    ) -> Result<BTreeMap<String, String>, InvalidList> {
        let declared = &self.job_options.parameters;
        let mut out = InvalidList::default();
        if let Some(name) = given.keys().find(|name| declared.iter().all(|one| one.name != **name)) {
            out.push("parameters", unknown_parameter(self, name));
        }
        let mut values = BTreeMap::new();
        for parameter in declared {
            let name = &parameter.name;
            let value = given.get(name).unwrap_or(&parameter.default);
            if parameter.required && value.is_empty() {
                out.push(format!("parameters.{name}"), format!("is required: pass --param {name}=VALUE"));
            } else if value.contains('\0') {
                out.push(
                    format!("parameters.{name}"),
                    "must have no NUL byte: use a payload for binary data",
                );
            }
            values.insert(name.clone(), value.clone());
        }
        out.0.extend(check_input_size(&values, payload_bytes).err());
        if let Some(reason) = self.payload_error(payload_bytes as u64) {
            out.push("payload", reason);
        }
        out.into_result().map(|()| values)
    }

    fn payload_error(&self, bytes: u64) -> Option<String> {
        let Some(payload) = self.job_options.payload else {
            return (bytes > 0).then(|| "the job takes none: add `payload: {}` to its file".to_owned());
        };
        if payload.required() && bytes == 0 {
            return Some("is required and must not be empty: pass --payload FILE".to_owned());
        }
        let limit = if payload.max_size == 0 { DEFAULT_PAYLOAD_BYTES } else { payload.max_size };
        (bytes > limit).then(|| format!("has {bytes} bytes, but the job's payload.maxSize is {limit}"))
    }

    /// The spec of a run of this template. Values are inserted as literal text.
    ///
    /// # Errors
    /// The values make the spec too large.
    pub fn for_run(&self, name: Name, values: RunValues<'_>) -> Result<Self, Invalid> {
        let mut run = Self { name, ..self.clone() };
        let options = &mut run.job_options;
        if options.periodic.take().is_none() && options.keep_finished.is_empty() {
            options.keep_finished = DEFAULT_RETENTION.to_owned();
        }
        let has_payload = options.payload.take().is_some();
        // A stack would remove the run as an orphan.
        (options.parameters, options.stack) = Default::default();
        let mut inserted = 0;
        for container in run.containers.values_mut() {
            if container.pull == ImagePull::Always {
                container.digest = None;
            }
            // Binding sets `expand_variables`, which keeps the run off agents that cannot fetch a payload.
            if container.options.expand_variables || has_payload {
                template::bind(container, |variable| {
                    let value = (inserted <= MAX_INSERTED_BYTES).then(|| values.get(variable))??;
                    inserted += value.len();
                    Some(value)
                });
            }
        }
        if inserted > MAX_INSERTED_BYTES {
            let reason =
                format!("the values add over {} KiB to the job: use a payload", MAX_INSERTED_BYTES >> 10);
            return Err(Invalid::new("parameters", reason));
        }
        Ok(run)
    }
}
