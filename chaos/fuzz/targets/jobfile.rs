//! Job files. Every input is read as YAML, TOML and JSON.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_fuzz::{check_errors, check_job, within_memory};
use quorate_jobfile::{LoadOptions, Variables, load_text};

/// Aliases and variables expand a small file, up to the loader's own limits.
const MAX_MEMORY: usize = 64 << 20;

fuzz_target!(|data: &[u8]| {
    let Ok(text) = str::from_utf8(data) else { return };
    // Any flag turns on substitution, so the length selects both modes.
    let flags = if data.len().is_multiple_of(2) { vec!["TAG=1".to_owned()] } else { Vec::new() };
    let variables = Variables::from_flags(&flags, &[], false).unwrap();
    let options = LoadOptions { variables, ..LoadOptions::default() };
    for name in ["job.yaml", "job.toml", "job.json"] {
        match within_memory(MAX_MEMORY, || load_text(name, text, &options)) {
            Ok(file) => {
                assert!(!file.jobs.is_empty(), "{name} has neither a job nor an error");
                file.jobs.iter().for_each(|job| check_job(&job.spec));
            }
            Err(problems) => check_errors(&problems.0, data),
        }
    }
});
