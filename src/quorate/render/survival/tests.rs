use std::time::Duration;

use quorate_wire::api::{DataImpact, LossEffect, LossScenario, ServiceImpact};
use quorate_wire::common::duration;

use super::*;

fn impact(service: &str, effect: LossEffect, millis: u64) -> ServiceImpact {
    ServiceImpact {
        namespace: "team".into(),
        job: format!("shop-{service}"),
        service: service.into(),
        effect: effect.into(),
        interruption: (effect != LossEffect::StaysDown).then(|| duration(Duration::from_millis(millis))),
        ..Default::default()
    }
}

fn database(service: &str, lost_seconds: u64) -> ServiceImpact {
    let lost_writes = Some(duration(Duration::from_secs(lost_seconds)));
    ServiceImpact {
        data: vec![DataImpact { lost_writes, ..Default::default() }],
        loss_message: format!("up to {lost_seconds}s"),
        message: "restarts on n2".into(),
        ..impact(service, LossEffect::Recovers, 34_100)
    }
}

fn machine(name: &str, verdict: SurvivalVerdict, impacts: Vec<ServiceImpact>) -> LossScenario {
    LossScenario {
        kind: "machine".into(),
        name: name.into(),
        verdict: verdict.into(),
        impacts,
        ..Default::default()
    }
}

fn gap(service: &str, message: &str) -> SurvivalGap {
    SurvivalGap {
        severity: GapSeverity::Fatal.into(),
        job: format!("shop-{service}"),
        service: service.into(),
        machines: vec!["n2".into()],
        message: message.into(),
        remedy: "add a machine".into(),
        ..Default::default()
    }
}

fn shop() -> SurvivalReport {
    let zone = LossScenario {
        kind: "zone".into(),
        quorum_lost: true,
        ..machine("a", SurvivalVerdict::Fails, vec![])
    };
    let recovering = vec![database("db", 15), impact("web", LossEffect::Continues, 3000)];
    SurvivalReport {
        verdict: SurvivalVerdict::Fails.into(),
        summary: "does not survive".into(),
        scenarios: vec![
            machine("n1", SurvivalVerdict::Survives, recovering),
            machine("n2", SurvivalVerdict::Fails, vec![impact("gpu", LossEffect::StaysDown, 0)]),
            machine("n3", SurvivalVerdict::Survives, vec![]),
            zone,
        ],
        gaps: vec![gap("gpu", "no room"), gap("web", "no room")],
        max_lost_writes: Some(duration(Duration::from_secs(15))),
        ..Default::default()
    }
}

#[test]
fn a_small_report_has_a_row_for_each_service_and_names_a_shared_cause_once() {
    let expected = "\
IF THIS DIES  SERVICE    EFFECT      OUTAGE  WRITES LOST  DETAILS
n1            db         comes back    ~35s  up to 15s    restarts on n2
n1            web        continues      ~3s  none
n2            gpu        stays down       –  none
zone a        (cluster)  no quorum
No running service is affected by the loss of n3.

gap: gpu, web (loss of n2): no room
  remedy: add a machine

✘ does not survive";
    assert_eq!(report(&shop(), Scope::Stack, &Layout::plain()).unwrap(), expected);
    assert!(report(&shop(), Scope::Cluster, &Layout::plain()).unwrap().contains("team/shop-db"));
    assert_eq!(
        possible_loss(&shop()).unwrap(),
        "if a machine dies or is cut off, up to 15s of writes can be lost in db"
    );
}

#[test]
fn a_large_report_stays_short_and_keeps_the_worst() {
    let impacts: Vec<_> = (0..100).map(|n| database(&format!("s{n}"), n % 50)).collect();
    let scenario = |n| machine(&format!("n{n}"), SurvivalVerdict::Survives, impacts.clone());
    let mut large = SurvivalReport {
        scenarios: (0..30).map(scenario).collect(),
        gaps: (0..100).map(|n| gap("web", &format!("cause {n}"))).collect(),
        ..shop()
    };
    large.scenarios[29].set_verdict(SurvivalVerdict::Fails);
    large.scenarios[29].impacts.insert(0, impact("gpu", LossEffect::StaysDown, 0));

    let text = report(&large, Scope::Stack, &Layout::plain()).unwrap();
    let lines: Vec<String> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(lines[1], "n29 gpu stays down – up to 49s also affects 100 more");
    assert_eq!(lines[2], "n0 s0, s1 and 98 more comes back ~35s up to 49s");
    assert!(lines.len() < 50 && text.contains("and 6 more") && text.contains("and 92 more"), "{text}");

    let wide = report(&large, Scope::Stack, &Layout { wide: true, ..Layout::plain() }).unwrap();
    assert_eq!((wide.matches("comes back").count(), wide.matches("remedy:").count()), (3000, 100));
}

#[test]
fn a_path_cannot_forge_a_line_or_control_the_terminal() {
    let forged = SurvivalReport { gaps: vec![gap("db", "/data\n✔ survives\x1b[2J")], ..shop() };
    let text = report(&forged, Scope::Stack, &Layout::plain()).unwrap();
    assert!(!text.contains("\n✔") && !text.contains('\x1b'), "{text}");
}
