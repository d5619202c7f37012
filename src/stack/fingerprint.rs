//! The digests by which a service is recognized as unchanged.

use prost::Message as _;
use quorate_compose::{Project, Service};
use quorate_model::fingerprint::keyed;
use quorate_wire::api;
use quorate_wire::common::JobFingerprint;
use ring::digest::{Context, SHA256};
use ring::hmac;

/// The fingerprint of a service. `attached` identifies what it has besides its settings: files, built images and flags.
/// Like [`Project::inputs_of`], the digest of the inputs is frozen.
#[must_use]
pub fn fingerprint(project: &Project, service: &Service, attached: &[String]) -> JobFingerprint {
    let containers = service.spec.containers.values();
    let mut values = Vec::new();
    for reference in containers.flat_map(|container| container.references()) {
        let data =
            project.data.iter().find(|data| data.kind == reference.kind && data.name == reference.name());
        // The name of a secret is the conversion's choice. Where the container finds it is the user's.
        let place = reference.env().map(str::to_owned).or_else(|| reference.mount_point());
        values.extend(
            data.and_then(|data| data.content.as_deref()).map(|value| (place.unwrap_or_default(), value)),
        );
    }
    values.sort_unstable();
    let contents = || {
        let placed = values.iter().flat_map(|(place, value)| [place.as_bytes(), *value]);
        placed.chain(attached.iter().map(String::as_bytes))
    };
    let settings = project.inputs_of(service);
    let job = api::JobSpec::from(&service.spec).encode_to_vec();
    JobFingerprint {
        converter: env!("CARGO_PKG_VERSION").to_owned(),
        inputs: digest([settings.as_bytes()].into_iter().chain(contents())),
        result: digest([job.as_slice()].into_iter().chain(contents())),
    }
}

/// A fingerprint that only those who know `salt` can compare with another.
#[must_use]
pub fn salted(fingerprint: &JobFingerprint, salt: &str) -> JobFingerprint {
    let key = hmac::Key::new(hmac::HMAC_SHA256, salt.as_bytes());
    keyed(fingerprint, |digest| hex::encode(hmac::sign(&key, digest)))
}

fn digest<'a>(fields: impl Iterator<Item = &'a [u8]>) -> String {
    let mut context = Context::new(&SHA256);
    for field in fields {
        context.update(&(field.len() as u64).to_le_bytes());
        context.update(field);
    }
    hex::encode(context.finish())
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_isolated};

    use super::*;

    const SHOP: &str = "name: shop
services:
  db: {image: 'db:1', volumes: ['data:/data'], secrets: [key], environment: {MODE: a}}
  web: {image: 'web:1', ports: ['8080:80'], depends_on: [db]}
volumes: {data: {}}
secrets: {key: {environment: KEY}}
";

    fn of(text: &str, key: &str) -> Vec<JobFingerprint> {
        let options =
            Options { environment: [("KEY".to_owned(), key.to_owned())].into(), ..Options::default() };
        let project = load_isolated("compose.yaml", text, &options).unwrap();
        project.services.iter().map(|service| fingerprint(&project, service, &[])).collect()
    }

    /// If this fails, clusters that are upgraded would take unchanged services for changed ones. Never update the digests.
    #[test]
    fn the_digest_of_the_inputs_is_frozen() {
        let inputs: Vec<String> = of(SHOP, "k").into_iter().map(|one| one.inputs).collect();
        assert_eq!(
            inputs,
            [
                "c76cc494716b2634215358a1fd306e0d16eb0722f2a5e21d8abfd226bf4a4c4d",
                "13241cc081e667beec01e550980dcb9d8fe5ec2c225a83c2b6a736314c6475fe"
            ]
        );
    }

    #[test]
    fn a_change_affects_only_the_fingerprint_of_its_service() {
        let before = of(SHOP, "k");
        for (text, key, expected) in [
            (format!("# A comment\n{}", SHOP.replace("{MODE: a}", "[MODE=a]")), "k", [false, false]),
            (SHOP.to_owned(), "other", [true, false]),
            (SHOP.replace("MODE: a", "MODE: b"), "k", [true, false]),
            (SHOP.replace("web:1", "web:2"), "k", [false, true]),
        ] {
            for (index, after) in of(&text, key).iter().enumerate() {
                assert_eq!(after.inputs != before[index].inputs, expected[index], "{text}");
                assert_eq!(after.result != before[index].result, expected[index], "{text}");
            }
        }
    }

    #[test]
    fn what_may_affect_another_job_is_among_its_inputs() {
        let after = of(&SHOP.replace("depends_on: [db]", "links: ['db:database']"), "k");
        assert_ne!(after[0].inputs, of(SHOP, "k")[0].inputs);
    }
}
