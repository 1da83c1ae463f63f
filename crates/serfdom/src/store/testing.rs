//! A simulated file system. It injects faults, stops in the middle of any step, and returns the files that a
//! crash would leave.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::store::disk::Disk;

/// A kind of file system operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Open,
    Create,
    Read,
    Append,
    Truncate,
    Sync,
    Rename,
    Remove,
    SyncName,
}

/// A failure of a step. An append writes `after` bytes before it fails.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) kind: ErrorKind,
    pub(crate) after: usize,
}

type FaultInjector = dyn FnMut(Step, usize) -> Option<Fault>;
type Names = BTreeMap<PathBuf, usize>;

#[derive(Default)]
struct State {
    files: Vec<Content>,
    names: Names,
    /// The directory entries that are synced to disk.
    safe_names: Names,
    /// The number of steps and appended bytes until everything stops.
    fuel: Option<u64>,
    spent: u64,
    fault: Option<Box<FaultInjector>>,
    is_shared: bool,
}

#[derive(Default, Clone)]
struct Content {
    bytes: Vec<u8>,
    /// The content that is synced to disk.
    safe: Vec<u8>,
}

/// A simulated file system. Clones share it.
#[derive(Default, Clone)]
pub(crate) struct World(Rc<RefCell<State>>);

impl World {
    /// Creates a file system with one synced file.
    pub(crate) fn with(path: &str, bytes: &[u8]) -> Self {
        let world = Self::default();
        world.put(path, bytes);
        world
    }

    pub(crate) fn put(&self, path: &str, bytes: &[u8]) {
        let state = &mut *self.0.borrow_mut();
        state.files.push(Content { bytes: bytes.to_vec(), safe: bytes.to_vec() });
        state.names.insert(path.into(), state.files.len() - 1);
        state.safe_names = state.names.clone();
    }

    pub(crate) fn file(&self, path: &str) -> Option<Vec<u8>> {
        let state = self.0.borrow();
        state.names.get(Path::new(path)).map(|at| state.files[*at].bytes.clone())
    }

    /// Stops everything after this number of steps and appended bytes.
    pub(crate) fn stop_after(&self, fuel: u64) {
        self.0.borrow_mut().fuel = Some(fuel);
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.0.borrow().fuel == Some(0)
    }

    /// The number of steps and appended bytes so far.
    pub(crate) fn spent(&self) -> u64 {
        self.0.borrow().spent
    }

    /// Sets a function that is called at each step and may return a fault. Its second argument is the number
    /// of bytes to append.
    pub(crate) fn fail(&self, fault: impl FnMut(Step, usize) -> Option<Fault> + 'static) {
        self.0.borrow_mut().fault = Some(Box::new(fault));
    }

    pub(crate) fn heal(&self) {
        self.0.borrow_mut().fault = None;
    }

    pub(crate) fn share(&self) {
        self.0.borrow_mut().is_shared = true;
    }

    /// The files that are left after the process was killed.
    pub(crate) fn after_kill(&self) -> Self {
        let state = self.0.borrow();
        let files: Vec<Content> =
            state.files.iter().map(|f| Content { bytes: f.bytes.clone(), safe: f.bytes.clone() }).collect();
        Self::of(files, state.names.clone())
    }

    /// The possible states after a power failure. They have the old or the new directory entries. Of the
    /// bytes that were not synced, they have none, half, all, or zeroes instead.
    pub(crate) fn after_power_loss(&self) -> Vec<Self> {
        let state = self.0.borrow();
        let mut worlds = Vec::new();
        for names in [&state.safe_names, &state.names] {
            for variant in 0..4 {
                let files = state.files.iter().map(|file| {
                    let grew = file.bytes.starts_with(&file.safe);
                    let unsafe_bytes = if grew { &file.bytes[file.safe.len()..] } else { &[] };
                    let mut bytes = file.safe.clone();
                    match variant {
                        0 => {}
                        1 => bytes.extend_from_slice(&unsafe_bytes[..unsafe_bytes.len() / 2]),
                        2 => bytes.extend_from_slice(unsafe_bytes),
                        _ => bytes.resize(bytes.len() + unsafe_bytes.len(), 0),
                    }
                    Content { safe: bytes.clone(), bytes }
                });
                worlds.push(Self::of(files.collect(), names.clone()));
            }
        }
        worlds
    }

    fn of(files: Vec<Content>, names: Names) -> Self {
        let safe_names = names.clone();
        Self(Rc::new(RefCell::new(State { files, names, safe_names, ..State::default() })))
    }

    /// Begins a step. Returns an error if the step is to fail, or if everything has stopped.
    fn step(&self, step: Step, bytes: usize) -> Result<(), Fault> {
        let state = &mut *self.0.borrow_mut();
        if state.fuel == Some(0) {
            return Err(Fault { kind: ErrorKind::Other, after: 0 });
        }
        state.spent += 1;
        if let Some(fuel) = &mut state.fuel {
            *fuel -= 1;
        }
        match state.fault.as_mut().and_then(|fault| fault(step, bytes)) {
            Some(fault) => Err(fault),
            None => Ok(()),
        }
    }

    fn plain(&self, step: Step) -> io::Result<()> {
        self.step(step, 0).map_err(|fault| fault.kind.into())
    }
}

/// An open file.
pub(crate) struct Open {
    world: World,
    at: usize,
    read: usize,
}

impl Disk for World {
    type File = Open;

    fn target(&mut self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn exists(&mut self, path: &Path) -> bool {
        self.0.borrow().names.contains_key(path)
    }

    fn open(&mut self, path: &Path) -> io::Result<Open> {
        self.plain(Step::Open)?;
        let state = &mut *self.0.borrow_mut();
        let next = state.files.len();
        let at = *state.names.entry(path.to_owned()).or_insert(next);
        if at == next {
            state.files.push(Content::default());
        }
        Ok(Open { world: self.clone(), at, read: 0 })
    }

    fn create(&mut self, path: &Path, _like: &Open) -> io::Result<Open> {
        self.create_private(path)
    }

    fn create_private(&mut self, path: &Path) -> io::Result<Open> {
        self.plain(Step::Create)?;
        let state = &mut *self.0.borrow_mut();
        if state.names.contains_key(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        state.files.push(Content::default());
        state.names.insert(path.to_owned(), state.files.len() - 1);
        Ok(Open { world: self.clone(), at: state.files.len() - 1, read: 0 })
    }

    fn len_at(&mut self, path: &Path, file: &Open) -> io::Result<Option<u64>> {
        let state = self.0.borrow();
        let len = state.files[file.at].bytes.len() as u64;
        Ok((state.names.get(path) == Some(&file.at)).then_some(len))
    }

    fn keep_aside(&mut self, path: &Path, label: &str) -> io::Result<PathBuf> {
        self.plain(Step::Create)?;
        let names = &mut self.0.borrow_mut().names;
        let at = *names.get(path).ok_or(ErrorKind::NotFound)?;

        let mut numbered = (1..100).map(|number| path.with_added_extension(format!("{label}-{number}")));
        let aside = numbered.find(|aside| names.get(aside).is_none_or(|other| *other == at)).unwrap();
        names.insert(aside.clone(), at);
        Ok(aside)
    }

    fn truncate(&mut self, file: &mut Open, len: u64) -> io::Result<()> {
        self.plain(Step::Truncate)?;
        let content = &mut self.0.borrow_mut().files[file.at];
        let len = usize::try_from(len).unwrap();
        assert!(len <= content.bytes.len(), "a file is not made longer");
        content.bytes.truncate(len);
        Ok(())
    }

    fn sync(&mut self, file: &mut Open) -> io::Result<()> {
        self.plain(Step::Sync)?;
        let content = &mut self.0.borrow_mut().files[file.at];
        content.safe = content.bytes.clone();
        Ok(())
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.plain(Step::Rename)?;
        let names = &mut self.0.borrow_mut().names;
        let at = names.remove(from).ok_or(ErrorKind::NotFound)?;
        names.insert(to.to_owned(), at);
        Ok(())
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.plain(Step::Remove)?;
        let removed = self.0.borrow_mut().names.remove(path);
        removed.map(drop).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn sync_name(&mut self, _path: &Path) -> io::Result<()> {
        self.plain(Step::SyncName)?;
        let state = &mut *self.0.borrow_mut();
        state.safe_names = state.names.clone();
        Ok(())
    }

    fn try_lock(&mut self, _file: &Open) -> bool {
        !self.0.borrow().is_shared
    }
}

impl Read for Open {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.world.plain(Step::Read)?;
        let state = self.world.0.borrow();
        let rest = &state.files[self.at].bytes[self.read..];
        // Short reads: at most 7 bytes at a time.
        let n = rest.len().min(buffer.len()).min(7);
        buffer[..n].copy_from_slice(&rest[..n]);
        self.read += n;
        Ok(n)
    }
}

impl Write for Open {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let fault = self.world.step(Step::Append, bytes.len()).err();
        let state = &mut *self.world.0.borrow_mut();
        let mut n = fault.map_or(bytes.len(), |fault| fault.after.min(bytes.len()));
        if let Some(fuel) = &mut state.fuel {
            n = n.min(usize::try_from(*fuel).unwrap());
            *fuel -= n as u64;
        }
        state.spent += n as u64;
        state.files[self.at].bytes.extend_from_slice(&bytes[..n]);
        match fault {
            Some(fault) => Err(fault.kind.into()),
            None if n < bytes.len() => Err(ErrorKind::Other.into()),
            None => Ok(n),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
