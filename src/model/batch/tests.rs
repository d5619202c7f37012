use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_base::time::Timestamp;
use serde_json::{Value, from_value, json};

use super::*;
use crate::{
    job::tests::{paths, service},
    template::substitute,
};

fn batch(options: Value, command: &[&str]) -> JobSpec {
    let kind = JobKind::Batch { completions: 1, parallelism: 1 };
    let mut spec = JobSpec { kind, job_options: from_value(options).unwrap(), ..service(1) };
    let app = spec.containers.values_mut().next().unwrap();
    app.command = command.iter().map(|word| (*word).to_owned()).collect();
    app.options.expand_variables = true;
    spec
}

fn periodic(lines: &[&str], zone: &str) -> JobSpec {
    batch(json!({"periodic": {"cron": lines, "timeZone": zone}}), &["a", "${run.time:%d %H:%M%z}"])
}

/// The next three ticks in local time. A new leader, which starts from a cursor, must find the same ones.
fn ticks(lines: &[&str], zone: &str, after: &str) -> String {
    let spec = periodic(lines, zone);
    let schedule = Schedule::of(&spec).unwrap();
    let after = Timestamp::from_millis(after.parse::<jiff::Timestamp>().unwrap().as_second() as u64 * 1000);
    let all: Vec<_> = schedule.ticks(after).take(3).collect();
    for pair in all.windows(2) {
        for cursor in [pair[0], pair[1].saturating_sub(Duration::from_millis(1))] {
            assert_eq!(schedule.ticks(cursor).next(), Some(pair[1]), "{lines:?} after {cursor}");
        }
    }
    let local = all.into_iter().flat_map(|tick| schedule.times(&spec, tick).unwrap().into_values());
    local.collect::<Vec<_>>().join(", ")
}

#[test]
fn weekdays_keep_the_meaning_that_they_have_in_stored_jobs() {
    let days = |weekdays: &str| ticks(&[&format!("0 0 * * {weekdays}")], "UTC", "2025-01-02T12:00:00Z");
    for (short, explicit) in [
        ("1/1", "*"),
        ("MON/2", "1,3,5,0"),
        ("2,4/3", "2,4,0"),
        ("*/3", "0,3,6"),
        ("1-5/2", "1,3,5"),
        ("5#2L", "5L"),
    ] {
        assert_eq!(days(short), days(explicit), "{short}");
    }
}

#[test]
fn daylight_saving_changes_have_the_documented_result() {
    let spring = "2025-03-30T00:00:00Z";
    let autumn = "2025-10-26T00:00:00Z";
    for (line, after, expected) in [
        ("30 2 * * *", spring, "30 03:00+0200, 31 02:30+0200, 01 02:30+0200"),
        ("30 2 * * *", autumn, "26 02:30+0200, 27 02:30+0100, 28 02:30+0100"),
        ("15,45 2 * * *", spring, "30 03:00+0200, 31 02:15+0200, 31 02:45+0200"),
        ("15,45 2 * * *", autumn, "26 02:15+0200, 26 02:45+0200, 27 02:15+0100"),
        ("30 * * * *", spring, "30 01:30+0100, 30 03:30+0200, 30 04:30+0200"),
        ("30 * * * *", autumn, "26 02:30+0200, 26 02:30+0100, 26 03:30+0100"),
    ] {
        assert_eq!(ticks(&[line], "Europe/Berlin", after), expected, "{line}");
    }
}

#[test]
fn lines_merge_and_spellings_agree() {
    let after = "2025-01-01T00:00:00Z";
    assert_eq!(ticks(&["@daily", "0 */12 * * *"], "", after), "01 12:00+0000, 02 00:00+0000, 02 12:00+0000");
    for line in ["0 0 * * 0", " 00\t0  ? * sun ", "0 0 0 * * 7", "@Weekly"] {
        assert_eq!(ticks(&[line], "asia/tokyo ", after), "05 00:00+0900, 12 00:00+0900, 19 00:00+0900");
    }
}

#[test]
fn a_malformed_line_is_located() {
    for (line, part, words) in [
        ("0 3,25 * * *", "25", "invalid hour \"25\" at position 5"),
        ("*/0 * * * * *", "*/0", "invalid second"),
        ("*/90 * * * *", "*/90", "exceeds its field"),
        ("0 0 * * FUN", "FUN", "invalid day of the week"),
        ("0, 30 * * * *", "0,", "invalid list"),
        ("0 0 0 * * * 2030", "2030", "has 7"),
        ("@reboot", "@reboot", "unknown schedule"),
    ] {
        let error = Schedule::check(&periodic(&["@daily", line], "")).unwrap_err();
        assert_eq!((error.invalid.path.as_str(), &line[error.within.unwrap().1]), ("periodic.cron[1]", part));
        assert!(error.invalid.reason.contains(words), "{}", error.invalid);
    }
}

#[test]
fn zones_dates_and_formats_are_checked_outside_apply() {
    for (spec, words) in [
        (periodic(&["@daily"], "new york"), "did you mean \"America/New_York\"?"),
        (periodic(&["0 0 30 2 *"], ""), "never occurs"),
        (batch(json!({"payload": {}}), &["a", "${run.time:%}"]), "invalid time format"),
    ] {
        assert_eq!(spec.validate(), Ok(()));
        assert!(Schedule::check(&spec).unwrap_err().invalid.reason.contains(words), "{words}");
    }
    assert_eq!(Schedule::check(&periodic(&["0 0 29 2 *"], "")), Ok(()));
}

#[test]
fn variables_need_their_feature_and_stay_out_of_names() {
    let mut spec =
        batch(json!({"parameters": [{"name": "a"}]}), &["${param.a}", "${param.b}", "${task.index}"]);
    spec.containers.values_mut().next().unwrap().options.hostname = "${param.a}".into();
    let fields = ["command[0]", "command[1]", "command[2]", "hostname"];
    assert_eq!(paths(&spec), fields.map(|field| format!("containers.app.{field}")));
    assert_eq!(paths(&batch(json!({}), &["a", "${run.time}"])), ["containers.app.command[1]"]);
}

#[test]
fn input_is_checked_against_the_template() {
    let parameters = json!([{"name": "a", "required": true}, {"name": "b", "default": "2"}]);
    let spec = batch(json!({"parameters": parameters, "payload": {"maxSize": 4}}), &[]);
    let run = |given, bytes| spec.run_parameters(&from_value(given).unwrap(), bytes);
    assert_eq!(json!(run(json!({"a": "1"}), 4).unwrap()), json!({"a": "1", "b": "2"}));
    assert_eq!(
        run(json!({"c": "1"}), 5).unwrap_err().to_string(),
        "parameters: unknown parameter \"c\": the job declares a, b; parameters.a: is required: pass --param \
         a=VALUE; payload: has 5 bytes, but the job's payload.maxSize is 4"
    );
}

fn argument(template: &str, value: &str) -> Result<String, crate::Invalid> {
    let spec = batch(json!({"parameters": [{"name": "a"}]}), &["a", template]);
    let parameters = &[("a".to_owned(), value.to_owned())].into();
    let name = run_name(&"n".repeat(63).parse().unwrap(), 7)?;
    let run = spec.for_run(name, RunValues { number: 7, parameters, times: &BTreeMap::new() })?;
    assert_eq!(run.validate(), Ok(()));
    Ok(substitute(&run.containers["app"].command[1], |_| Ok("t1".into())).unwrap())
}

#[test]
fn repeating_a_parameter_cannot_inflate_a_run() {
    assert_eq!(argument(&"${param.a}".repeat(100), &"x".repeat(1000)).unwrap_err().path, "parameters");
}

#[test]
fn a_run_name_leads_back_to_its_template() {
    let template = "dry-run-check".parse().unwrap();
    assert_eq!(run_stem(&template), None);
    assert_eq!(run_stem(&run_name(&template, 12).unwrap()), Some(template));
}

proptest! {
    #[test]
    fn a_value_stays_text(value in r"(\$|\{|\}|task\.id|param\.a| |é){0,12}") {
        let expanded = argument("$$${param.a}{task.id} ${task.id} ${run.number}", &value).unwrap();
        prop_assert_eq!(expanded, format!("${value}{{task.id}} t1 7"));
    }

    #[test]
    fn a_mistake_lies_within_its_line(line in r"([-*/,#LW?é0-9]{1,4} |\* ){4,7}") {
        let mistake = cron::parse(&line).err();
        prop_assert!(mistake.is_none_or(|(range, _)| line.get(range).is_some()));
    }
}
