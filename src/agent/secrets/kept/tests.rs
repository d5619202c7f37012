use std::fs;
use std::os::unix::fs::MetadataExt as _;

use quorate_model::options::DataReference;
use quorate_pki::keyring::KEY_FILE;
use quorate_runtime::testing::unit;
use quorate_wire::agent::GatewayCertificate;

use super::*;

const VALUE: &str = "hunter2";

/// A container with a config and these secrets.
fn container(secrets: &[&str]) -> ContainerSpec {
    let reference = |name: &str| DataReference { name: name.to_owned(), ..DataReference::default() };
    let mut spec = ContainerSpec::default();
    spec.options.configs.push(reference("site"));
    spec.options.secrets.extend(secrets.iter().copied().map(reference));
    spec
}

fn values(spec: &ContainerSpec) -> FetchSecretsResponse {
    FetchSecretsResponse { values: spec.references().map(|one| (one.key(), VALUE.into())).collect() }
}

fn gateway() -> GatewayTls {
    let certificate =
        GatewayCertificate { hosts: vec!["shop.test".into()], pem: VALUE.into(), unissued: false };
    GatewayTls { certificates: vec![certificate], ..GatewayTls::default() }
}

#[tokio::test]
async fn secrets_are_kept_only_while_the_setting_is_on() {
    let plain = container(&[]);
    let confidential = container(&["db"]);
    for (before, after) in [(false, true), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let kept = Kept::open(dir.path(), before);
        kept.save(&unit(1), &plain, &values(&plain)).await;
        kept.save(&unit(2), &confidential, &values(&confidential)).await;
        assert!(kept.save_gateway(gateway().into()).await);

        let kept = Kept::open(dir.path(), after);
        let stayed_on = before && after;
        assert_eq!(kept.load(&unit(1), &plain).await, Some(values(&plain)));
        assert_eq!(kept.load(&unit(2), &confidential).await, stayed_on.then(|| values(&confidential)));
        assert_eq!(kept.load_gateway(), stayed_on.then(gateway));
        assert_eq!(dir.path().join(SECRETS).exists(), stayed_on);
    }
}

#[tokio::test]
async fn the_configs_of_a_private_image_are_kept_without_its_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let mut spec = container(&[]);
    spec.options.image_pull.get_or_insert_default().secret = "login".to_owned();
    for (keep_secrets, expected) in [(false, values(&container(&[]))), (true, values(&spec))] {
        let kept = Kept::open(dir.path(), keep_secrets);
        let earlier = keep_secrets.then(|| values(&container(&[])));
        assert_eq!(kept.load_any(&unit(1), &spec).await, earlier);
        kept.save(&unit(1), &spec, &values(&spec)).await;
        assert_eq!(kept.load(&unit(1), &spec).await, Some(expected));
    }
}

#[tokio::test]
async fn forgetting_the_secrets_spares_the_configs() {
    let dir = tempfile::tempdir().unwrap();
    let kept = Kept::open(dir.path(), true);
    let (plain, confidential) = (container(&[]), container(&["db"]));
    kept.save(&unit(1), &plain, &values(&plain)).await;
    kept.save(&unit(2), &confidential, &values(&confidential)).await;
    assert!(kept.save_gateway(gateway().into()).await);
    kept.forget_secrets().await;
    assert_eq!((kept.load(&unit(2), &confidential).await, kept.load_gateway()), (None, None));
    assert_eq!(kept.load(&unit(1), &plain).await, Some(values(&plain)));
}

#[tokio::test]
async fn a_copy_is_private_and_opens_only_for_its_job() {
    let dir = tempfile::tempdir().unwrap();
    let kept = Kept::open(dir.path(), true);
    let spec = container(&["db"]);
    kept.save(&unit(1), &spec, &values(&spec)).await;
    let file = dir.path().join(SECRETS).join(name_of(&unit(1)));
    assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains(VALUE));
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let other = Unit { job: "another".parse().unwrap(), ..unit(1) };
    assert_eq!(kept.load(&other, &spec).await, None);
}

#[tokio::test]
async fn a_damaged_copy_or_key_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let kept = Kept::open(dir.path(), false);
    let spec = container(&[]);
    kept.save(&unit(1), &spec, &values(&spec)).await;
    let damages: [fn(&mut Vec<u8>); 3] = [Vec::clear, |bytes| bytes.truncate(20), |bytes| bytes[20] ^= 1];
    for name in [name_of(&unit(1)), KEY_FILE.to_owned()] {
        for damage in damages {
            let file = dir.path().join(CONFIGS).join(&name);
            let mut bytes = fs::read(&file).unwrap();
            damage(&mut bytes);
            fs::write(&file, bytes).unwrap();
            assert_eq!(kept.load(&unit(1), &spec).await, None, "{name}");
            kept.save(&unit(1), &spec, &values(&spec)).await;
            assert_eq!(kept.load(&unit(1), &spec).await, Some(values(&spec)), "{name}");
        }
    }
}

#[tokio::test]
async fn what_is_no_longer_needed_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let kept = Kept::open(dir.path(), true);
    let spec = container(&["db"]);
    for task in [1, 2] {
        kept.save(&unit(task), &spec, &values(&spec)).await;
    }
    assert!(kept.save_gateway(gateway().into()).await);
    fs::write(dir.path().join(SECRETS).join(".interrupted"), "").unwrap();
    kept.retain(&|| vec![unit(2)]).await;
    assert_eq!(kept.load_gateway(), Some(gateway()));
    assert!(kept.save_gateway(Arc::default()).await);
    assert_eq!(kept.secrets.unwrap().names(), [name_of(&unit(2))]);
}

#[test]
fn the_gateway_users_that_a_release_kept_are_opened() {
    for release in ["0.4.0", "0.5.0"] {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden").join(release);
        // A vault deletes what it cannot open, so it gets a copy.
        let dir = tempfile::tempdir().unwrap();
        let vault = dir.path().join(SECRETS);
        fs::create_dir(&vault).unwrap();
        for name in [KEY_FILE, GATEWAY] {
            fs::copy(golden.join("agent").join(SECRETS).join(name), vault.join(name)).unwrap();
        }
        let gateway = Kept::open(dir.path(), true).load_gateway().unwrap();
        let [users] = gateway.users.as_slice() else { panic!("{gateway:?}") };
        assert_eq!(users.secret, "staff");
        assert!(users.htpasswd.starts_with(b"ann:"));
    }
}
