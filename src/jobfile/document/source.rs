//! Reads documents from a file, a directory or standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{Problem, Problems, encoding};

/// The size limit of one file.
const MAX_BYTES: u64 = 1 << 20;

/// The syntax of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// YAML 1.2; may contain several documents.
    Yaml,
    /// TOML 1.1.
    Toml,
    /// JSON.
    Json,
}

impl Format {
    /// The format that the extension indicates, in any case.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}

/// The contents of a file.
#[derive(Clone, Debug)]
pub struct Source {
    /// The path as given; `<stdin>` for standard input.
    pub name: String,
    /// The decoded text.
    pub text: String,
    /// Its syntax.
    pub format: Format,
}

impl Source {
    /// Reads a file, the job files directly in a directory (sorted by name), or standard input (`-`, YAML by default).
    ///
    /// # Errors
    /// A file that cannot be read, is too large, cannot be decoded, or has no known format.
    pub fn read_all(path: &str, format: Option<Format>) -> Result<Vec<Self>, Problems> {
        if path == "-" {
            let text = read("<stdin>", io::stdin().lock())?;
            return Ok(vec![Self { name: "<stdin>".into(), text, format: format.unwrap_or(Format::Yaml) }]);
        }
        if !Path::new(path).is_dir() {
            return Ok(vec![Self::read(path, format)?]);
        }
        let failed = |error: io::Error| Problem::of_file(path, format!("cannot list the directory: {error}"));
        let mut files = Vec::new();
        for entry in std::fs::read_dir(path).map_err(failed)? {
            let file = entry.map_err(failed)?.path();
            if file.is_file() && Format::of(&file).is_some() {
                files.push(file.to_string_lossy().into_owned());
            }
        }
        if files.is_empty() {
            let message = "contains no .yaml, .yml, .toml or .json file";
            return Err(Problem::of_file(path, message).into());
        }
        files.sort();
        files.iter().map(|file| Self::read(file, format)).collect()
    }

    /// Treats `text` as the content of a file called `name`, which is YAML unless its extension says otherwise.
    pub(crate) fn of_text(name: &str, text: &str, format: Option<Format>) -> Result<Self, Problem> {
        let format = format.or_else(|| Format::of(Path::new(name))).unwrap_or(Format::Yaml);
        Ok(Self { name: name.to_owned(), text: read(name, text.as_bytes())?, format })
    }

    /// Reads one file.
    ///
    /// # Errors
    /// As [`Source::read_all`].
    pub fn read(path: &str, format: Option<Format>) -> Result<Self, Problems> {
        let file = File::open(path).map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::NotFound => "no such file".to_owned(),
                io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
                _ => format!("cannot open the file: {error}"),
            };
            Problem::of_file(path, why)
        })?;
        let Some(format) = format.or_else(|| Format::of(Path::new(path))) else {
            let message = "unknown format: use the extension .yaml, .toml or .json, or pass --format";
            return Err(Problem::of_file(path, message).into());
        };
        Ok(Self { name: path.to_owned(), text: read(path, file)?, format })
    }
}

fn read(name: &str, from: impl Read) -> Result<String, Problem> {
    let mut bytes = Vec::new();
    from.take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Problem::of_file(name, format!("cannot read the file: {error}")))?;
    if bytes.len() as u64 > MAX_BYTES {
        let message = "the file is larger than 1 MiB: split it, or move data into the image or a volume";
        return Err(Problem::of_file(name, message));
    }
    encoding::decode(&bytes).map_err(|message| Problem::of_file(name, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_stops_at_the_size_limit() {
        assert_eq!(read("f", io::repeat(b'x').take(1 << 20)).unwrap().len(), 1 << 20);
        for size in [(1 << 20) + 1, u64::MAX] {
            let error = read("f", io::repeat(b'x').take(size)).unwrap_err().to_string();
            assert!(error.starts_with("f: the file is larger than 1 MiB"), "{error}");
        }
    }

    #[test]
    fn extensions_select_files_and_formats() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        let missing = Source::read_all(&path("no.yaml"), None).unwrap_err().to_string();
        assert!(missing.ends_with("no.yaml: no such file"), "{missing}");
        let empty = Source::read_all(&path("."), None).unwrap_err().to_string();
        assert!(empty.ends_with("contains no .yaml, .yml, .toml or .json file"), "{empty}");
        for name in ["b.TOML", "a.yml", "c.txt"] {
            std::fs::write(path(name), "x").unwrap();
        }
        let all = Source::read_all(&path("."), None).unwrap();
        let formats: Vec<Format> = all.iter().map(|source| source.format).collect();
        assert_eq!(formats, [Format::Yaml, Format::Toml]);
        let unknown = Source::read_all(&path("c.txt"), None).unwrap_err().to_string();
        assert!(unknown.contains("pass --format"), "{unknown}");
        assert_eq!(Source::read_all(&path("c.txt"), Some(Format::Json)).unwrap()[0].format, Format::Json);
    }
}
