//! The broker's permissions on a stream. Those of its exchange and its shards apply, as for every
//! other protocol.

use isthmus_broker::{Access, decide};
use isthmus_model::{Action, CommandError, Resource};

/// What an operation needs that the broker does not check by itself.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Need {
    /// Configure permission on the exchange.
    Configure,
    /// That, or read permission on a shard: consumers register themselves.
    Consume,
    /// Any permission on the exchange, or read permission on a shard.
    Any,
}

impl Need {
    /// # Errors
    /// If the user has no permission that will do.
    pub(crate) async fn check(
        self,
        access: &mut dyn Access,
        stream: &str,
        shards: &[&str],
    ) -> Result<(), CommandError> {
        let exchange = Resource::Exchange(stream);
        let configure = decide(access, |access| access.check(Action::Configure, exchange)).await;
        let of_exchange: &[Action] = match (&configure, self) {
            (Ok(()), _) | (_, Need::Configure) => return configure,
            (_, Need::Consume) => &[],
            (_, Need::Any) => &[Action::Write, Action::Read],
        };
        let of_exchange = of_exchange.iter().map(|action| (*action, exchange));
        let of_shards = shards.iter().map(|shard| (Action::Read, Resource::Queue(shard)));
        for (action, resource) in of_exchange.chain(of_shards).collect::<Vec<_>>() {
            if decide(access, |access| access.check(action, resource)).await.is_ok() {
                return Ok(());
            }
        }
        configure.map_err(|error| match error {
            CommandError::Refused(why) => {
                CommandError::Refused(format!("{why}; read access to a shard would be enough"))
            }
            other => other,
        })
    }
}
