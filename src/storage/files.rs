//! The few file operations that snapshots and the header need, so that the memory
//! disk can stand in for a directory.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use quorate_base::durable;

use crate::reserve::Reserve;

/// A file being written.
pub(crate) trait FileWriter: Write + Send {
    /// Returns once everything written is on the device.
    fn sync(&mut self) -> io::Result<()>;
}

/// A file being read.
pub(crate) trait FileReader: Read + Seek + Send {}

impl<T: Read + Seek + Send> FileReader for T {}

/// One flat directory. Names become durable with [`Files::sync_names`].
pub(crate) trait Files: Debug + Send + Sync {
    fn list(&self) -> io::Result<Vec<String>>;
    fn create(&self, name: &str) -> io::Result<Box<dyn FileWriter>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync_names(&self) -> io::Result<()>;
    /// The path to show in messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// A directory on disk.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    reserve: Reserve,
}

impl Directory {
    /// Uses `dir`, creating it (durably) if it is missing.
    pub(crate) fn create(dir: &Path) -> io::Result<Directory> {
        if !dir.is_dir() {
            fs::create_dir_all(dir)?;
            durable::sync_directory(dir)?;
            if let Some(parent) = dir.parent().filter(|p| !p.is_empty()) {
                durable::sync_directory(parent)?;
            }
        }
        Ok(Directory::at(dir))
    }

    fn at(dir: &Path) -> Directory {
        Directory { path: dir.to_owned(), reserve: Reserve::default() }
    }

    /// Lets new files use `reserve` when the disk is full.
    pub(crate) fn with_reserve(self, reserve: Reserve) -> Directory {
        Directory { reserve, ..self }
    }
}

/// A new file of a [`Directory`].
struct NewFile {
    file: File,
    reserve: Reserve,
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reserve.extend(&self.file, || (&self.file).write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl FileWriter for NewFile {
    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Files for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn FileWriter>> {
        let file = self.reserve.retry(|| File::create(self.path.join(name)))?;
        Ok(Box::new(NewFile { file, reserve: self.reserve.clone() }))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        Ok(Box::new(File::open(self.path.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        durable::sync_directory(&self.path)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// A read-only directory that hides temporary files.
#[derive(Debug)]
pub(crate) struct ReadOnlyDirectory(Directory);

impl ReadOnlyDirectory {
    /// Uses `dir`, which may be missing.
    pub(crate) fn new(dir: &Path) -> ReadOnlyDirectory {
        ReadOnlyDirectory(Directory::at(dir))
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the directory is open read-only"))
}

impl Files for ReadOnlyDirectory {
    fn list(&self) -> io::Result<Vec<String>> {
        match self.0.list() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            names => names.map(|names| names.into_iter().filter(|name| !name.ends_with(".tmp")).collect()),
        }
    }

    fn create(&self, _name: &str) -> io::Result<Box<dyn FileWriter>> {
        read_only()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        self.0.open(name)
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        read_only()
    }

    fn sync_names(&self) -> io::Result<()> {
        read_only()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path(name)
    }
}

/// Replaces `name` so that after a power cut either the old or the new content
/// is there, never a mixture. Unlike `durable::replace`, it goes through [`Files`], where tests inject faults.
pub(crate) fn replace(files: &dyn Files, name: &str, content: &[u8]) -> io::Result<()> {
    let tmp = format!("{name}.tmp");
    let mut file = files.create(&tmp)?;
    file.write_all(content)?;
    file.sync()?;
    drop(file);
    files.rename(&tmp, name)?;
    files.sync_names()
}

/// Reads a whole file; `None` if it is missing.
pub(crate) fn read(files: &dyn Files, name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut file = match files.open(name) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}
