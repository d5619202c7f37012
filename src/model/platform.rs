//! The platforms of container images, written `OS/ARCH/VARIANT`.

/// The processor that a platform asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    /// As engines spell it. Empty if it is not given.
    pub architecture: String,
    /// Empty if it is not given.
    pub variant: String,
}

impl Platform {
    /// Parses a platform, or an architecture alone, such as the one that a node reports.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let has_os = text.contains('/') || text == "linux";
        let mut parts = text.split('/').skip(usize::from(has_os));
        let architecture = match parts.next().unwrap_or_default() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            "i386" | "x86" => "386",
            "armhf" | "armel" => "arm",
            "powerpc64" => "ppc64le",
            "loongarch64" => "loong64",
            other => other,
        };
        Self { architecture: architecture.to_owned(), variant: parts.next().unwrap_or_default().to_owned() }
    }

    /// Whether a processor of this platform runs the programs of `architecture` without an emulator.
    #[must_use]
    pub fn runs(&self, architecture: &str) -> bool {
        let own = self.architecture.as_str();
        own == architecture || matches!((own, architecture), ("amd64", "386") | ("arm64", "arm"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn architectures_get_the_engines_spelling() {
        for (text, architecture, variant) in [
            ("", "", ""),
            ("linux", "", ""),
            ("x86_64", "amd64", ""),
            ("Linux/AArch64", "arm64", ""),
            ("linux/arm/v7", "arm", "v7"),
        ] {
            let parsed = Platform::parse(text);
            assert_eq!([parsed.architecture, parsed.variant], [architecture, variant], "{text}");
        }
    }
}
