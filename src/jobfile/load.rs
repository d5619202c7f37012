//! Loads files into validated job specs, and maps the model's field paths back to source positions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_model::{JobSpec, Name};

use crate::document::{self, Format, Node, Problem, Problems, Report, Source, Span, locate};
use crate::resolve::Resolver;
use crate::spec;
use crate::variables::{Interpolator, Variables};

/// What the command line contributes to job files.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// Overrides the format that the file extension indicates.
    pub format: Option<Format>,
    /// The namespace of the jobs. A job that names a different one is refused.
    pub namespace: Option<Name>,
    /// Values for `${NAME}`.
    pub variables: Variables,
}

/// The result of [`load()`].
#[derive(Clone, Debug, Default)]
pub struct JobFiles {
    /// The jobs, in the order of the files.
    pub jobs: Vec<Loaded>,
    /// Input that is valid but probably not what the user meant.
    pub warnings: Vec<Problem>,
}

/// A valid job and its source.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The normalized spec.
    pub spec: JobSpec,
    source: Arc<Source>,
    root: Node,
}

impl Loaded {
    /// The name of the job's file.
    pub fn file(&self) -> &str {
        &self.source.name
    }

    /// Positions an error from the server at the field that it is about.
    pub fn problem(&self, path: &str, message: &str) -> Problem {
        Problem::at(&self.source, find(&self.root, path), format!("{path}: {message}"))
    }
}

/// Loads the jobs in `paths`: files, directories, or `-` for standard input.
///
/// # Errors
/// The errors of all files.
pub fn load(paths: &[String], options: &LoadOptions) -> Result<JobFiles, Problems> {
    let sources = paths.iter().flat_map(|path| match Source::read_all(path, options.format) {
        Ok(sources) => sources.into_iter().map(Ok).collect(),
        Err(problems) => vec![Err(problems)],
    });
    load_sources(sources, options)
}

/// Loads the jobs in `text`. Managers call this on text from users, so it must never read a file or the environment.
///
/// # Errors
/// As [`load()`]. A Compose file gets a single error that says what to do instead.
pub fn load_text(name: &str, text: &str, options: &LoadOptions) -> Result<JobFiles, Problems> {
    let source = Source::of_text(name, text, options.format)?;
    load_sources([Ok(source.clone())], options).map_err(|problems| {
        let documents = document::parse(&source, &mut Report::default()).unwrap_or_default();
        let compose = documents.first().filter(|root| root.get("apiVersion").is_none());
        let Some(services) = compose.and_then(|root| root.get("services")) else { return problems };
        let message = "this is a Compose file, not a job file: deploy it with `quorate compose up`, or plan it with \
                       PlanComposeFile";
        Problem::at(&source, services.key_at, message).into()
    })
}

/// The part of [`load()`] that does no IO.
///
/// # Errors
/// The errors of all sources.
pub fn load_sources(
    sources: impl IntoIterator<Item = Result<Source, Problems>>,
    options: &LoadOptions,
) -> Result<JobFiles, Problems> {
    let mut all = JobFiles::default();
    let mut problems = Vec::new();
    let mut used = BTreeSet::new();
    for source in sources {
        match source.and_then(|source| read(&Arc::new(source), options, &mut used)) {
            Ok(file) => {
                all.jobs.extend(file.jobs);
                all.warnings.extend(file.warnings);
            }
            Err(found) => problems.extend(found.0),
        }
    }
    report_duplicates(&all.jobs, &mut problems);
    all.warnings.extend(options.variables.unused(&used));
    if problems.is_empty() { Ok(all) } else { Err(Problems(problems)) }
}

/// Reads the jobs of one file, and adds the variables that they refer to to `used`.
fn read(
    source: &Arc<Source>,
    options: &LoadOptions,
    used: &mut BTreeSet<String>,
) -> Result<JobFiles, Problems> {
    let mut resolver = Resolver::new(Interpolator::new(&options.variables, used));
    let documents = document::parse(source, &mut resolver.errors)?;
    if documents.is_empty() {
        return Err(Problem::of_file(&source.name, "contains no job").into());
    }
    let mut jobs = Vec::new();
    for mut root in documents {
        let before = resolver.errors.len();
        resolver.job(&mut root);
        let spec = spec::build(&root, options.namespace.as_ref(), &mut resolver.errors);
        if let Some(mut spec) = spec.filter(|_| resolver.errors.len() == before) {
            spec.normalize();
            validate(&spec, &root, &mut resolver.errors);
            if resolver.errors.len() == before {
                check_schedule(&spec, &root, source, &mut resolver.errors);
            }
            jobs.push(Loaded { spec, source: Arc::clone(source), root });
        }
    }
    if resolver.errors.is_empty() {
        return Ok(JobFiles { jobs, warnings: resolver.warnings.into_problems(source).0 });
    }
    // A warning about an invalid value often names the cause.
    let warnings = resolver.warnings.problems();
    resolver
        .errors
        .annotate(|at| warnings.iter().find(|(span, _)| *span == at).map(|(_, text)| text.clone()));
    Err(resolver.errors.into_problems(source))
}

fn validate(spec: &JobSpec, root: &Node, errors: &mut Report) {
    for invalid in spec.validate().err().unwrap_or_default().0 {
        if errors.is_full() {
            break;
        }
        errors.push(find(root, &invalid.path), invalid.to_string());
    }
}

/// Points inside a malformed cron line, unless variables or escapes make it differ from its source.
fn check_schedule(spec: &JobSpec, root: &Node, source: &Source, errors: &mut Report) {
    let Err(error) = quorate_model::batch::Schedule::check(spec) else { return };
    let at = find(root, &error.invalid.path);
    let inside = error.within.and_then(|(line, range)| {
        let start = at.start + source.text.get(at.start..at.end)?.find(&line)?;
        Some(Span { start: start + range.start, end: start + range.end })
    });
    errors.push(inside.unwrap_or(at), error.invalid.to_string());
}

/// The position of the model's `path` in a job that may use the single-container short form.
fn find(root: &Node, path: &str) -> Span {
    match path.strip_prefix(&format!("containers.{}.", spec::DEFAULT_CONTAINER)) {
        Some(short) if root.get("containers").is_none() => locate(root, short),
        _ => locate(root, path),
    }
}

fn report_duplicates(jobs: &[Loaded], problems: &mut Vec<Problem>) {
    let mut seen = BTreeMap::new();
    for job in jobs {
        let JobSpec { namespace, name, .. } = &job.spec;
        if let Some(first) = seen.insert((namespace, name), job) {
            let Problem { file, line, .. } = first.problem("name", "");
            let message = format!("job {namespace}/{name} is defined twice: also at {file}:{line}");
            problems.push(Problem::at(&job.source, find(&job.root, "name"), message));
        }
    }
}
