//! Values that are too large to copy. Such a *structure* stays at its home, and only [jobs](crate::job) see it.
//!
//! Its key has a short value too, the *head*. A reader gets that without a line, and must then send an update.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

/// Two are equal if one is a clone of the other.
#[derive(Clone, Debug)]
pub struct Structure(Arc<dyn Content>);

/// It never changes. A job that changes the key makes a new one.
pub trait Content: Any + Debug + Send + Sync {
    /// What it counts as in the cache.
    fn memory_bytes(&self) -> usize;

    /// After a handover, the next home has these bytes as the content.
    fn encode(&self) -> Bytes;
}

impl Structure {
    pub fn new(content: impl Content) -> Self {
        Self(Arc::new(content))
    }

    /// None if the content has another type.
    pub fn content<T: Content>(&self) -> Option<&T> {
        let content: &dyn Any = &*self.0;
        content.downcast_ref()
    }

    pub fn encode(&self) -> Bytes {
        self.0.encode()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }
}

impl PartialEq for Structure {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Content for Bytes {
    fn memory_bytes(&self) -> usize {
        self.len()
    }

    fn encode(&self) -> Bytes {
        self.clone()
    }
}
