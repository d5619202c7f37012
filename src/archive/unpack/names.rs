//! Validates the names in an archive, and maps them to components below the base directory.

use crate::MAX_DEPTH;
use crate::entry::{Entry, Kind};
use crate::error::{Error, ErrorKind, Result, quote};

const DOT: &[u8] = b".";

pub(super) enum Names<'a> {
    Unchanged,
    /// The top-level entry becomes `name`, the final component of `path`. The first entry determines `top`.
    Renamed {
        path: &'a [u8],
        name: &'a [u8],
        top: Option<Vec<u8>>,
    },
}

impl<'a> Names<'a> {
    /// No components stand for the base directory.
    pub(super) fn of_entry<'b>(&mut self, entry: &'b Entry) -> Result<Vec<&'b [u8]>>
    where
        'a: 'b,
    {
        let components = split(&entry.name).map_err(|problem| Error::invalid_entry(&entry.name, problem))?;
        let is_directory = matches!(entry.kind, Kind::Directory);
        if components.is_empty() && !is_directory {
            return Err(Error::invalid_entry(&entry.name, "is not a directory; create the archive again"));
        }
        let Self::Renamed { path, top, .. } = self else {
            return Ok(components);
        };
        let path = *path;
        top.get_or_insert_with(|| components.first().unwrap_or(&DOT).to_vec());
        let Some(components) = self.rename(components) else {
            let second = quote(&entry.name);
            let problem =
                format!("cannot receive a second top-level entry, {second}; choose an existing directory");
            return Err(Error::about(ErrorKind::Conflict, path, problem));
        };
        let must_be_directory = components.len() == 1 && path.ends_with(b"/");
        if must_be_directory && !is_directory {
            let problem = "is not an existing directory; create it, or remove the final slash";
            return Err(Error::about(ErrorKind::NotFound, path, problem));
        }
        Ok(components)
    }

    pub(super) fn of_link_target<'b>(&'b self, target: &'b [u8], entry: &[u8]) -> Result<Vec<&'b [u8]>> {
        let refuse = |problem: &str| {
            Error::invalid_entry(entry, format!("links to {}, which {problem}", quote(target)))
        };
        let components = split(target).map_err(|problem| refuse(&problem))?;
        self.rename(components).ok_or_else(|| refuse("is outside the archive; create the archive again"))
    }

    /// Returns `None` for a name outside the top-level entry.
    fn rename<'b>(&self, mut components: Vec<&'b [u8]>) -> Option<Vec<&'b [u8]>>
    where
        'a: 'b,
    {
        if let Self::Renamed { name, top: Some(top), .. } = self {
            if top == DOT {
                components.insert(0, name);
            } else {
                *components.first_mut().filter(|first| **first == top.as_slice())? = name;
            }
        }
        Some(components)
    }
}

fn split(name: &[u8]) -> Result<Vec<&[u8]>, String> {
    if name.starts_with(b"/") {
        return Err("is an absolute path; create the archive with relative names".into());
    }
    let mut components = Vec::new();
    for component in name.split(|&byte| byte == b'/') {
        match component {
            b"" | b"." => {}
            b".." => {
                return Err("contains \"..\"; create the archive from a directory above its files".into());
            }
            _ if components.len() == MAX_DEPTH => {
                return Err(format!("is over {MAX_DEPTH} levels deep; archive it separately"));
            }
            _ => components.push(component),
        }
    }
    Ok(components)
}
