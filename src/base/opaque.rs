//! A shared value that the compiler does not look into.

use std::{borrow::Borrow, ops::Deref, sync::Arc};

/// Like `Arc<T>`, for a handle to much state that hundreds of futures hold.
///
/// To prove that a future is `Send`, the compiler walks every type that it can reach, and does so again for each future.
/// Behind a trait object the walk ends. The price is an indirect call for each access.
pub struct Opaque<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    /// Shares `value`.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
