//! Schedules. The lines of the input are a time zone, a Unix time, a time format, and cron lines.

#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use quorate_base::time::Timestamp;
use quorate_fuzz::within_memory;
use quorate_jobfile::{LoadOptions, load_text};
use quorate_model::JobSpec;
use quorate_model::batch::{PeriodicOptions, Schedule, ScheduleError};

const MAX_MEMORY: usize = 8 << 20;

static TEMPLATE: LazyLock<JobSpec> = LazyLock::new(|| {
    let text = "{apiVersion: quorate/v1, name: a, type: batch, image: a}";
    load_text("job.yaml", text, &LoadOptions::default()).unwrap().jobs.remove(0).spec
});

fuzz_target!(|data: &[u8]| {
    let Ok(input) = str::from_utf8(data) else { return };
    let lines: Vec<&str> = input.lines().collect();
    let [zone, seconds, format, cron @ ..] = &lines[..] else { return };
    // Any time up to the year 2106.
    let seconds = seconds.parse().unwrap_or_else(|_| crc32fast::hash(seconds.as_bytes()));
    let spec = periodic(zone, format, cron);
    if spec.validate().is_err() {
        return;
    }
    match within_memory(MAX_MEMORY, || Schedule::check(&spec)) {
        Ok(()) => check_ticks(&spec, Timestamp::from_millis(u64::from(seconds) * 1000)),
        Err(ScheduleError { within: Some((line, range)), .. }) => {
            assert!(line.get(range.clone()).is_some(), "{range:?} is not a part of {line:?}");
        }
        Err(error) => assert!(!error.invalid.reason.is_empty()),
    }
});

fn periodic(zone: &str, format: &str, cron: &[&str]) -> JobSpec {
    let mut spec = TEMPLATE.clone();
    let cron = cron.iter().map(|line| (*line).to_owned()).collect();
    let periodic = PeriodicOptions { cron, time_zone: zone.to_owned(), ..PeriodicOptions::default() };
    spec.job_options.periodic = Some(periodic.into());
    for container in spec.containers.values_mut() {
        container.args = vec![format!("${{run.time:{format}}}")];
        container.options.expand_variables = true;
    }
    spec
}

/// An accepted schedule has ticks, and a new leader finds the same ones from any time between two of them.
fn check_ticks(spec: &JobSpec, start: Timestamp) {
    let schedule = Schedule::of(spec).unwrap();
    let ticks: Vec<_> = schedule.ticks(start).take(3).collect();
    assert!(!ticks.is_empty(), "no tick after {start}");
    let mut previous = start;
    for tick in ticks {
        assert!(tick > previous, "{tick} follows {previous}");
        let middle = Timestamp::from_millis(previous.as_millis().midpoint(tick.as_millis()));
        for cursor in [previous, middle, tick.saturating_sub(Duration::from_millis(1))] {
            assert_eq!(schedule.ticks(cursor).next(), Some(tick), "after {cursor}, but {previous} before");
        }
        schedule.times(spec, tick).expect("an accepted time format fails");
        previous = tick;
    }
}
