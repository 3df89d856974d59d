//! Values that are either in memory or on disk.

use std::{ops::Deref, sync::Arc};

use crate::{
    WorkError,
    interface::host::{SpillStore, Spilled},
};

/// A value that can be written to disk. The bytes never leave this process, and are read back only if their digest matches.
pub(crate) trait Spill {
    fn write(&self, to: &mut Vec<u8>);

    fn read(from: &mut SpillReader) -> Self;
}

/// The bytes that remain to be read.
pub(crate) struct SpillReader<'a>(&'a [u8]);

impl SpillReader<'_> {
    pub(crate) fn read<T: Spill>(&mut self) -> T {
        T::read(self)
    }

    fn take(&mut self, len: usize) -> &[u8] {
        self.0.split_off(..len).expect("a value is read as it was written")
    }
}

/// Implements [`Spill`] for vectors of a type with `$len` bytes, in loops that compile to plain copies.
macro_rules! spill_vector {
    ($item:ty, $len:literal, $to_bytes:expr, $from_bytes:expr) => {
        impl Spill for Vec<$item> {
            fn write(&self, to: &mut Vec<u8>) {
                to.extend((self.len() as u64).to_ne_bytes());
                to.extend(self.iter().copied().flat_map($to_bytes));
            }

            fn read(from: &mut SpillReader) -> Self {
                let len = u64::from_ne_bytes(from.take(8).as_chunks().0[0]) as usize;
                from.take(len * $len).as_chunks::<$len>().0.iter().copied().map($from_bytes).collect()
            }
        }
    };
}

spill_vector!(u8, 1, u8::to_ne_bytes, u8::from_ne_bytes);
spill_vector!(u32, 4, u32::to_ne_bytes, u32::from_ne_bytes);
spill_vector!(u64, 8, u64::to_ne_bytes, u64::from_ne_bytes);
spill_vector!(i64, 8, i64::to_ne_bytes, i64::from_ne_bytes);
spill_vector!(f64, 8, f64::to_ne_bytes, f64::from_ne_bytes);
spill_vector!([u8; 4], 4, std::convert::identity, std::convert::identity);
spill_vector!(bool, 1, |flag| [u8::from(flag)], |[byte]| byte != 0);

impl<T: Spill> Spill for Option<T> {
    fn write(&self, to: &mut Vec<u8>) {
        to.push(u8::from(self.is_some()));
        self.iter().for_each(|value| value.write(to));
    }

    fn read(from: &mut SpillReader) -> Self {
        (from.take(1) == [1]).then(|| from.read())
    }
}

/// The place of a value: a store on disk, or `None` for memory.
pub(crate) type Place = Option<Arc<dyn SpillStore>>;

/// A value in its place.
pub(crate) enum Stored<T> {
    InMemory(T),
    OnDisk(Arc<dyn SpillStore>, Box<dyn Spilled>),
}

/// A stored value that is ready to use.
pub(crate) enum Loaded<'a, T> {
    Borrowed(&'a T),
    Read(T),
}

impl<T: Spill + Default> Stored<T> {
    /// Lends the value to `use_value`, which must return it unchanged.
    pub(crate) fn lend<R>(&mut self, use_value: impl FnOnce(T) -> (T, R)) -> Result<R, WorkError> {
        match self {
            Self::InMemory(slot) => {
                let (value, result) = use_value(std::mem::take(slot));
                *slot = value;
                Ok(result)
            }
            Self::OnDisk(_, spilled) => Ok(use_value(read(&**spilled)?).1),
        }
    }
}

impl<T: Spill> Stored<T> {
    pub(crate) fn new(value: T, place: &Place) -> Result<Self, WorkError> {
        Ok(match place {
            Some(store) => Self::OnDisk(store.clone(), write(&**store, &value)?),
            None => Self::InMemory(value),
        })
    }

    pub(crate) fn place(&self) -> Place {
        match self {
            Self::InMemory(_) => None,
            Self::OnDisk(store, _) => Some(store.clone()),
        }
    }

    pub(crate) fn load(&self) -> Result<Loaded<'_, T>, WorkError> {
        Ok(match self {
            Self::InMemory(value) => Loaded::Borrowed(value),
            Self::OnDisk(_, spilled) => Loaded::Read(read(&**spilled)?),
        })
    }

    /// Changes the value. After an error, it must be discarded.
    pub(crate) fn update<R>(
        &mut self,
        change: impl FnOnce(&mut T) -> Result<R, WorkError>,
    ) -> Result<R, WorkError> {
        match self {
            Self::InMemory(value) => change(value),
            Self::OnDisk(store, spilled) => {
                let mut value = read(&**spilled)?;
                let result = change(&mut value)?;
                *spilled = write(&**store, &value)?;
                Ok(result)
            }
        }
    }
}

impl<T> Deref for Loaded<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Self::Borrowed(value) => value,
            Self::Read(value) => value,
        }
    }
}

fn write(store: &dyn SpillStore, value: &impl Spill) -> Result<Box<dyn Spilled>, WorkError> {
    let mut bytes = Vec::new();
    value.write(&mut bytes);
    store.write(&bytes)
}

fn read<T: Spill>(spilled: &dyn Spilled) -> Result<T, WorkError> {
    Ok(SpillReader(&spilled.read()?).read())
}
