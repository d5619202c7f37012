//! Parses a cron line, and locates the mistake in a malformed one.

use std::ops::Range;

use croner::{
    Cron,
    parser::{CronParser, FixedTimeRule},
};

const MAX_LINE_BYTES: usize = 256;
/// Bounds the search for a time that never comes.
const YEARS: &str = "1969-2199";
const FIELDS: [(&str, &str); 6] = [
    ("second", "0-59"),
    ("minute", "0-59"),
    ("hour", "0-23"),
    ("day of the month", "1-31, L"),
    ("month", "1-12, JAN-DEC"),
    ("day of the week", "0-7, SUN-SAT"),
];

/// The number of values of each field.
const PERIODS: [u16; 6] = [60, 60, 24, 31, 12, 7];

/// The bytes of a line that are wrong, and why.
type Mistake = (Range<usize>, String);

fn compile(pattern: &str) -> Option<Cron> {
    let parser = CronParser::builder().sloppy_ranges(true).fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.build().parse(pattern).ok()
}

/// Parses five fields, six that start with seconds, or a nickname such as `@daily`.
pub(super) fn parse(line: &str) -> Result<Cron, Mistake> {
    let whole = |reason: String| (0..line.len(), reason);
    if line.len() > MAX_LINE_BYTES {
        return Err(whole(format!("too long: {} bytes, at most {MAX_LINE_BYTES}", line.len())));
    }
    if line.trim_start().starts_with('@') {
        let known = "@hourly, @daily, @weekly, @monthly, @yearly, or fields as in \"*/5 * * * *\"";
        return compile(line).ok_or_else(|| whole(format!("unknown schedule {line:?}: use {known}")));
    }
    if line.contains("TZ=") {
        return Err(whole("a cron line cannot set the time zone: use periodic.timeZone".to_owned()));
    }
    let fields: Vec<&str> = line.split_whitespace().collect();
    let seconds = match fields.len() {
        5 => "0",
        6 => "",
        count => {
            let start = fields.get(6).map_or(0, |extra| offset(line, extra));
            let expected = "expected 5 fields (minute hour day month weekday), or 6 with seconds first";
            return Err((start..line.len(), format!("{expected}, but {line:?} has {count}")));
        }
    };
    if let Some(item) = oversized_step(&fields) {
        let start = offset(line, item);
        let reason =
            format!("the step in {item:?} exceeds its field: list the times in several lines instead");
        return Err((start..start + item.len(), reason));
    }
    // The parser skips the empty items of a list, which would turn "0, 30 * * * *" into a line with seconds.
    let complete = fields.iter().all(|field| field.split(',').all(|item| !item.is_empty()));
    compile(&format!("{seconds} {} {YEARS}", with_explicit_weekdays(&fields)))
        .filter(|_| complete)
        .ok_or_else(|| locate(line, &fields).unwrap_or_else(|| whole(format!("invalid cron line {line:?}"))))
}

/// Joins the fields, and spells out the weekdays whose meaning in stored jobs is not the parser's.
fn with_explicit_weekdays(fields: &[&str]) -> String {
    let Some((weekdays, others)) = fields.split_last() else { return String::new() };
    let weekdays: Vec<String> = weekdays.split(',').map(explicit_weekday).collect();
    format!("{} {}", others.join(" "), weekdays.join(","))
}

fn explicit_weekday(item: &str) -> String {
    let is_one_day = |start: &str| !start.contains('-') && start.ends_with(char::is_alphanumeric);
    // The parser would end `MON/2` on Saturday, without the Sunday that is day 7.
    if let Some((start, step)) = item.split_once('/')
        && is_one_day(start)
    {
        return format!("{start}-7/{step}");
    }
    // A final `L` outweighs a number, as in `5#2L`, which the parser would refuse.
    match item.split_once('#') {
        Some((days, which)) if which.ends_with(['L', 'l']) => format!("{days}#L"),
        _ => item.to_owned(),
    }
}

/// The parser would read a step of 90 minutes as once an hour.
fn oversized_step<'a>(fields: &[&'a str]) -> Option<&'a str> {
    let step = |item: &str| item.split_once('/').and_then(|(_, step)| step.parse::<u16>().ok());
    let mut columns = fields.iter().copied().rev().zip(PERIODS.into_iter().rev());
    columns.find_map(|(field, period)| field.split(',').find(|item| step(item) > Some(period)))
}

/// The parser reports no positions, so this tries each list item alone among wildcards.
fn locate(line: &str, fields: &[&str]) -> Option<Mistake> {
    let mut columns = FIELDS.iter().enumerate().skip(FIELDS.len() - fields.len()).zip(fields);
    columns.find_map(|((column, (name, values)), field)| {
        let item = field.split(',').find(|item| {
            let probe: [&str; 6] = std::array::from_fn(|other| if other == column { *item } else { "*" });
            item.is_empty() || compile(&probe.join(" ")).is_none()
        })?;
        let (part, what, advice) = if item.is_empty() {
            (*field, "list", "put a value on both sides of each comma, without spaces".to_owned())
        } else {
            (item, *name, format!("use {values}, *, a list, an ascending range or a step such as */2"))
        };
        let start = offset(line, part);
        let position = line.get(..start)?.chars().count() + 1;
        let reason = format!("invalid {what} {part:?} at position {position} of {line:?}: {advice}");
        Some((start..start + part.len(), reason))
    })
}

/// Where `part`, a slice of `line`, starts.
fn offset(line: &str, part: &str) -> usize {
    line.substr_range(part).map_or(0, |range| range.start)
}
