//! Computes ticks and formats their times.
//!
//! The results depend on the bundled time zone database, which differs between releases. `apply` must not call this.

use std::{collections::BTreeMap, ops::Range};

use croner::Cron;
use jiff::{ZonedDateTime, fmt::strtime, tz::TimeZone};
use quorate_base::time::Timestamp;

use super::cron;
use crate::{
    Invalid, JobSpec,
    image_update::{DEFAULT_SCHEDULE, ImageUpdateOptions},
    options::BackupOptions,
    task::cut,
    template,
};

/// The start of 2150. The fifty years that remain to be searched contain every possible calendar.
const PROBE: Timestamp = Timestamp::from_millis(5_680_281_600_000);
const MAX_TIME_FORMATS: usize = 16;
const MAX_FORMAT_BYTES: usize = 100;
const NEVER_OCCURS: &str = "this date and time never occurs: check the day and the month";

/// An invalid cron line, time zone or time format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleError {
    /// The field and the reason.
    pub invalid: Invalid,
    /// The field's value and the bytes of it that are wrong.
    pub within: Option<(String, Range<usize>)>,
}

impl From<Invalid> for ScheduleError {
    fn from(invalid: Invalid) -> Self {
        Self { invalid, within: None }
    }
}

/// The cron lines of a job in its time zone. A job that is not periodic has no lines, and uses UTC.
#[derive(Debug, Clone)]
pub struct Schedule {
    lines: Vec<Cron>,
    zone: TimeZone,
}

impl Schedule {
    /// The schedule of a job.
    ///
    /// # Errors
    /// The first malformed line, or an unknown time zone.
    pub fn of(spec: &JobSpec) -> Result<Self, ScheduleError> {
        let Some(periodic) = &spec.job_options.periodic else {
            return Ok(Self { lines: Vec::new(), zone: TimeZone::UTC });
        };
        let lines = periodic.cron.iter().enumerate();
        let lines = lines.map(|(index, line)| parse_line(&format!("periodic.cron[{index}]"), line));
        let lines = lines.collect::<Result<_, _>>()?;
        Ok(Self { lines, zone: zone("periodic.timeZone", periodic.time_zone.trim())? })
    }

    /// The schedule of backups, which has no ticks if the options have no line.
    ///
    /// # Errors
    /// A malformed line, one that matches no time, or an unknown time zone.
    pub fn of_backup(options: &BackupOptions) -> Result<Self, ScheduleError> {
        Self::of_line("backup", &options.schedule, &options.time_zone)
    }

    /// The schedule on which the tags of a job's images are checked.
    ///
    /// # Errors
    /// As [`Self::of_backup`].
    pub fn of_image_updates(options: &ImageUpdateOptions) -> Result<Self, ScheduleError> {
        let line = if options.schedule.is_empty() { DEFAULT_SCHEDULE } else { options.schedule.as_str() };
        Self::of_line("imageUpdates", line, &options.time_zone)
    }

    /// From the fields `schedule` and `timeZone` of `group`.
    fn of_line(group: &str, line: &str, time_zone: &str) -> Result<Self, ScheduleError> {
        let path = format!("{group}.schedule");
        let line = Some(line).filter(|line| !line.is_empty());
        let lines = Vec::from_iter(line.map(|line| parse_line(&path, line)).transpose()?);
        let schedule = Self { lines, zone: zone(&format!("{group}.timeZone"), time_zone.trim())? };
        if schedule.impossible_line().is_some() {
            return Err(Invalid::new(path, NEVER_OCCURS).into());
        }
        Ok(schedule)
    }

    fn impossible_line(&self) -> Option<usize> {
        self.lines.iter().position(|line| self.next_of(line, PROBE).is_none())
    }

    /// Checks what [`JobSpec::validate`] leaves out. Call it on a valid spec before submitting it.
    ///
    /// # Errors
    /// As [`Self::of`] and [`Self::times`], or a line that matches no time.
    pub fn check(spec: &JobSpec) -> Result<(), ScheduleError> {
        spec.job_options.backup.as_deref().map(Self::of_backup).transpose()?;
        spec.job_options.image_updates.as_deref().map(Self::of_image_updates).transpose()?;
        if !spec.is_template() {
            return Ok(());
        }
        let schedule = Self::of(spec)?;
        if let Some(index) = schedule.impossible_line() {
            return Err(Invalid::new(format!("periodic.cron[{index}]"), NEVER_OCCURS).into());
        }
        Ok(schedule.times(spec, PROBE).map(drop)?)
    }

    /// The ticks after `after`, in order. Lines that match the same second give one tick.
    pub fn ticks(&self, after: Timestamp) -> impl Iterator<Item = Timestamp> {
        let mut heads: Vec<_> = self.lines.iter().map(|line| (line, Some(after))).collect();
        let mut last = after;
        std::iter::from_fn(move || {
            for (line, head) in heads.iter_mut().filter(|(_, head)| *head == Some(last)) {
                *head = self.next_of(line, last);
            }
            last = heads.iter().filter_map(|(_, head)| *head).min()?;
            Some(last)
        })
    }

    /// The values of the `run.time` variables that `spec` uses, for a run at `time`.
    ///
    /// # Errors
    /// An invalid format, or too many.
    pub fn times(&self, spec: &JobSpec, time: Timestamp) -> Result<BTreeMap<String, String>, Invalid> {
        let local = self.local(time);
        let mut times = BTreeMap::new();
        for (name, container) in &spec.containers {
            for (variable, path) in template::variables_of(container) {
                let Some(format) = template::time_format(&variable) else { continue };
                let invalid = |reason: String| Invalid::new(format!("containers.{name}.{path}"), reason);
                let local = local.as_ref().filter(|_| (1..=MAX_FORMAT_BYTES).contains(&format.len()));
                let value = local.and_then(|local| strtime::format(format, local).ok()).ok_or_else(|| {
                    let format = cut(format, MAX_FORMAT_BYTES);
                    invalid(format!(
                        "invalid time format {format:?}: use strftime directives, as in %Y-%m-%d"
                    ))
                })?;
                times.insert(variable, value);
                if times.len() > MAX_TIME_FORMATS {
                    return Err(invalid(format!(
                        "too many time formats: at most {MAX_TIME_FORMATS} per job"
                    )));
                }
            }
        }
        Ok(times)
    }

    fn local(&self, time: Timestamp) -> Option<ZonedDateTime> {
        let second = jiff::Timestamp::from_second(i64::try_from(time.as_millis() / 1000).ok()?).ok()?;
        Some(second.to_zoned_datetime(self.zone.clone()))
    }

    fn next_of(&self, line: &Cron, after: Timestamp) -> Option<Timestamp> {
        let next = line.find_next_occurrence(&self.local(after)?, false).ok()?;
        let next = Timestamp::from_millis(u64::try_from(next.timestamp().as_second()).ok()? * 1000);
        (next > after).then_some(next)
    }
}

fn parse_line(path: &str, line: &str) -> Result<Cron, ScheduleError> {
    cron::parse(line).map_err(|(range, reason)| ScheduleError {
        invalid: Invalid::new(path, reason),
        within: Some((line.to_owned(), range)),
    })
}

fn zone(path: &str, name: &str) -> Result<TimeZone, Invalid> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }
    TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        let city = |name: &str| name.rsplit('/').next().unwrap_or_default().replace(' ', "_").to_lowercase();
        let name = cut(name, 100);
        let advice = match jiff::tz::db().available().find(|known| city(known.as_str()) == city(name)) {
            Some(known) => format!("did you mean {:?}?", known.as_str()),
            None => "use an IANA name such as Europe/Berlin, or UTC".to_owned(),
        };
        Invalid::new(path, format!("unknown time zone {name:?}: {advice}"))
    })
}
