//! Compares the fingerprints of jobs.

use quorate_proto::common::JobFingerprint;

/// Whether two fingerprints under the same key stand for the same service. Within one release the conversion decides, since
/// it knows exactly what affects a job. The inputs decide across releases, whose conversions may differ.
#[must_use]
pub fn is_same(one: &JobFingerprint, other: &JobFingerprint) -> bool {
    let is_across_releases = one.converter != other.converter;
    one.result == other.result || (is_across_releases && one.inputs == other.inputs)
}

/// The fingerprint with both of its digests passed through `seal`, so that they confirm no guess of a secret.
#[must_use]
pub fn keyed(fingerprint: &JobFingerprint, seal: impl Fn(&[u8]) -> String) -> JobFingerprint {
    JobFingerprint {
        converter: fingerprint.converter.clone(),
        inputs: seal(fingerprint.inputs.as_bytes()),
        result: seal(fingerprint.result.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_decides_within_a_release_and_the_inputs_across_releases() {
        let of = |[converter, inputs, result]: [&str; 3]| JobFingerprint {
            converter: converter.into(),
            inputs: inputs.into(),
            result: result.into(),
        };
        for (other, expected) in [
            (["1", "other", "job"], true),
            (["1", "file", "other"], false),
            (["2", "file", "other"], true),
            (["2", "other", "other"], false),
        ] {
            assert_eq!(is_same(&of(["1", "file", "job"]), &of(other)), expected, "{other:?}");
        }
    }
}
