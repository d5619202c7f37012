use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

/// A `./directory` that `db` mounts.
const DIRECTORY: &str = "shop_backups-0a1b2c3d";
/// Named like a directory, but `db` mounts it as a named volume.
const LOOKALIKE: &str = "shop_cache-deadbeef";
/// Named like a directory, and no job says what it is.
const DOUBTFUL: &str = "shop_old-20241231";

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn volume(name: &str) -> Value {
    let labels = if name == DIRECTORY { json!({"quorate.source": "./backups"}) } else { json!({}) };
    json!({"name": name, "labels": labels})
}

fn shop() -> Inventory {
    let data = json!([
        {"name": "spare", "versions": [{}]},
        {"name": "used", "versions": [{"jobs": ["shop-web"]}, {}]},
    ]);
    let mounted = json!({
        "backups-0a1b2c3d": {"named": {"source": DIRECTORY}},
        "cache": {"named": {"source": LOOKALIKE}},
    });
    let web =
        json!({"labels": {"quorate.service": "web"}, "jobOptions": {"dependsOn": [{"job": "shop-db"}]}});
    Inventory {
        jobs: parse(
            json!([{"name": "shop-db", "spec": {"volumes": mounted}}, {"name": "shop-web", "spec": web}]),
        ),
        secrets: parse(data.clone()),
        configs: parse(data),
        networks: parse(json!([{"name": "spare"}, {"name": "used", "jobs": ["shop-web"]}])),
        volumes: [DIRECTORY, LOOKALIKE, "shop_data", DOUBTFUL].map(|name| parse(volume(name))).to_vec(),
    }
}

fn planned(mut request: Value) -> PlanStackRemovalResponse {
    request["stack"] = json!("shop");
    plan(&parse(request), shop()).unwrap()
}

#[test]
fn a_whole_stack_loses_everything_but_its_volumes() {
    let kept = |name: &str, directory: bool| json!({"volume": volume(name), "directory": directory});
    let expected = json!({
        "waves": [{"jobs": ["shop-web"]}, {"jobs": ["shop-db"]}],
        "secrets": ["spare", "used"],
        "configs": ["spare", "used"],
        "networks": ["spare", "used"],
        "keptVolumes": [kept(DIRECTORY, true), kept(LOOKALIKE, false), kept("shop_data", false), kept(DOUBTFUL, true)],
    });
    assert_eq!(planned(json!({})), parse(expected));
}

#[test]
fn each_flag_deletes_only_its_own_volumes_and_in_doubt_a_volume_needs_both() {
    assert_eq!(planned(json!({"volumes": true})).volumes, [LOOKALIKE, "shop_data"]);
    assert_eq!(planned(json!({"directories": true})).volumes, [DIRECTORY]);
    assert_eq!(planned(json!({"volumes": true, "directories": true})).kept_volumes, []);
}

#[test]
fn named_services_lose_only_their_jobs() {
    for service in ["web", "shop-web"] {
        let plan = planned(json!({"services": [service], "volumes": true}));
        assert_eq!(plan, parse(json!({"waves": [{"jobs": ["shop-web"]}]})));
    }
    let request = parse(json!({"services": ["web", "mail"]}));
    assert_eq!(plan(&request, shop()), Err(UnknownService("mail".into())));
}

#[test]
fn pruning_spares_jobs_volumes_and_whatever_is_used_or_wanted() {
    let plan = planned(json!({"prune": {"keepConfigs": ["spare"]}, "volumes": true}));
    assert_eq!(plan, parse(json!({"secrets": ["spare"], "networks": ["spare"]})));
}

#[test]
fn a_large_plan_omits_kept_volumes_but_never_a_deletion() {
    let whole = planned(json!({}));
    assert_eq!(fit(whole.clone(), 1000).as_ref(), Some(&whole));

    let deletions = PlanStackRemovalResponse { kept_volumes: Vec::new(), ..whole.clone() }.encoded_len();
    let first = whole.kept_volumes[..1].to_vec();
    let cut = PlanStackRemovalResponse { kept_volumes: first, omitted_kept_volumes: 3, ..whole.clone() };
    assert_eq!(fit(whole.clone(), deletions), Some(cut));
    assert_eq!(fit(whole, deletions - 1), None);
}

#[test]
fn a_service_name_does_not_also_select_the_job_of_that_name() {
    let of_service = |service: &str| {
        let labels = [(SERVICE_LABEL.to_owned(), service.to_owned())].into();
        let spec = crate::generated::api::JobSpec { labels, ..Default::default() };
        Job { name: format!("shop-{service}"), spec: Some(spec), ..Default::default() }
    };
    let selected = |name: &str| -> Vec<String> {
        let jobs = vec![of_service("db"), of_service("shop-db")];
        select(jobs, &[name.to_owned()]).unwrap().into_iter().map(|job| job.name).collect()
    };
    assert_eq!(selected("db"), ["shop-db"]);
    assert_eq!(selected("shop-db"), ["shop-shop-db"]);
    assert_eq!(selected("shop-shop-db"), ["shop-shop-db"]);
}
