//! Lends a value to another thread. A thread that needs the value meanwhile blocks until it is returned.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

/// Holds a value while it is not lent.
pub(super) struct Lender<T>(Arc<(Mutex<Option<T>>, Condvar)>);

/// Returns its value when it is dropped.
pub(super) struct Loan<T: Default> {
    value: T,
    from: Lender<T>,
}

impl<T: Default> Lender<T> {
    pub(super) fn new(value: T) -> Lender<T> {
        Lender(Arc::new((Mutex::new(Some(value)), Condvar::new())))
    }

    /// Waits until the previous loan has ended.
    pub(super) fn lend(&self) -> Loan<T> {
        let (place, returned) = &*self.0;
        let place = place.lock().unwrap_or_else(PoisonError::into_inner);
        let value = returned
            .wait_while(place, |value| value.is_none())
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        Loan { value: value.unwrap_or_default(), from: Lender(self.0.clone()) }
    }
}

impl<T: Default> Drop for Loan<T> {
    fn drop(&mut self) {
        let (place, returned) = &*self.from.0;
        *place.lock().unwrap_or_else(PoisonError::into_inner) = Some(std::mem::take(&mut self.value));
        returned.notify_one();
    }
}

impl<T: Default> Deref for Loan<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T: Default> DerefMut for Loan<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}
