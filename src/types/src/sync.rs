//! The workspace's blocking locks: those of `parking_lot`, which have no poisoning.
//!
//! A release build aborts at the first panic, so no thread could see a poisoned lock. The wrappers
//! add only `UnwindSafe` and `RefUnwindSafe`, which released types have from the standard locks.

use std::ops::{Deref, DerefMut};
use std::panic::{RefUnwindSafe, UnwindSafe};

pub use parking_lot::{Condvar, MutexGuard, RwLockReadGuard, RwLockWriteGuard};

macro_rules! unwind_safe_lock {
    ($lock:ident) => {
        #[derive(Debug, Default)]
        pub struct $lock<T>(parking_lot::$lock<T>);

        impl<T> $lock<T> {
            pub const fn new(value: T) -> Self {
                Self(parking_lot::$lock::new(value))
            }

            pub fn into_inner(self) -> T {
                self.0.into_inner()
            }
        }

        impl<T> From<T> for $lock<T> {
            fn from(value: T) -> Self {
                Self::new(value)
            }
        }

        impl<T> Deref for $lock<T> {
            type Target = parking_lot::$lock<T>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl<T> DerefMut for $lock<T> {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.0
            }
        }

        impl<T> UnwindSafe for $lock<T> {}
        impl<T> RefUnwindSafe for $lock<T> {}
    };
}

unwind_safe_lock!(Mutex);
unwind_safe_lock!(RwLock);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_outlives_a_panic_of_its_holder() {
        let counter = Mutex::new(0);
        let result = std::panic::catch_unwind(|| {
            let mut held = counter.lock();
            *held += 1;
            panic!("the holder fails");
        });
        assert!(result.is_err());
        assert_eq!(*counter.lock(), 1);
    }
}
