//! Limits concurrent logins without letting a reconnect storm lock operators out.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Where a login comes from. Each class has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginClass {
    /// A messaging protocol.
    Messaging,
    /// The management API or the console.
    Management,
}

/// A semaphore at which the classes take turns: only `limit` logins of each class compete for the
/// shared permits, so neither waits behind the other's backlog.
pub(crate) struct Admission {
    classes: [Arc<Semaphore>; 2],
    shared: Arc<Semaphore>,
}

/// Held while a login is verified.
pub(crate) type Permit = [OwnedSemaphorePermit; 2];

impl Admission {
    pub(crate) fn new(limit: usize) -> Admission {
        let semaphore = || Arc::new(Semaphore::new(limit));
        Admission { classes: [semaphore(), semaphore()], shared: semaphore() }
    }

    pub(crate) async fn acquire(&self, class: LoginClass) -> Permit {
        let own = Arc::clone(&self.classes[class as usize]).acquire_owned().await;
        let shared = Arc::clone(&self.shared).acquire_owned().await;
        [shared, own].map(|permit| permit.expect("the semaphores are never closed"))
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::LoginClass::{Management, Messaging};
    use super::*;

    #[tokio::test]
    async fn no_class_waits_behind_the_backlog_of_the_other() {
        for (many, one) in [(Messaging, Management), (Management, Messaging)] {
            let (admission, order) = (Arc::new(Admission::new(1)), Arc::new(Mutex::new(vec![])));
            let running = admission.acquire(many).await;
            let mut logins = tokio::task::JoinSet::new();
            for class in [many, many, many, one] {
                let (admission, order) = (Arc::clone(&admission), Arc::clone(&order));
                logins.spawn(async move {
                    let _permit = admission.acquire(class).await;
                    order.lock().push(class);
                });
                tokio::task::yield_now().await;
            }
            assert!(order.lock().is_empty());
            drop(running);
            logins.join_all().await;
            assert_eq!(*order.lock(), [one, many, many, many]);
        }
    }
}
