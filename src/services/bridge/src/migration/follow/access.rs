//! Checks the old broker's addresses and permissions before a migration starts.

use super::stored::Migration;
use crate::context::Context;
use crate::migration::compare::OldConnection;
use crate::migration::survey::permissions::{RETRY_WARNING, allows_rollbacks, unable_to_retry};
use crate::migration::survey::{Management, activemq, rabbitmq};
use crate::migration::warnings::listed;

/// Why `api` seems to belong to another broker than the one that `connection` has reached.
async fn mismatch(api: &Management<'_>, connection: &mut OldConnection) -> Option<String> {
    let OldConnection::RabbitMq(connection) = connection else {
        let is_listed = activemq::survey(api).await.ok()?.has_bridge;
        return (!is_listed).then(|| "it does not list the connection to --from".to_owned());
    };
    // RabbitMQ lists a connection only with its next statistics.
    let overview = api.ask("api", "overview", None).await.ok()?;
    let (listed, reached) = (overview["cluster_name"].as_str()?, connection.cluster_name()?);
    (listed != reached)
        .then(|| format!("its cluster is '{listed}', and that of --from '{reached}'"))
}

impl Migration {
    /// `cx` is its template in any virtual host.
    pub(super) async fn access_cautions(&self, cx: &Context) -> Result<Vec<String>, String> {
        let uri = self.management_uri()?;
        let api = Management::new(&cx.shared, &self.vhost, &uri)?;
        let mut connection = OldConnection::open(cx).await.map_err(|it| it.text.to_string())?;
        let mut cautions = Vec::from_iter(mismatch(&api, &mut connection).await.map(|reason| {
            format!(
                "the management URL may belong to another broker: {reason}. If so, messages are \
                 not forwarded to their consumers; correct --management"
            )
        }));
        connection.close().await;
        if self.is_activemq {
            return Ok(cautions);
        }
        let permissions = match rabbitmq::list(&api, "permissions").await {
            Ok(permissions) => permissions,
            Err(problem) => {
                cautions.push(format!("the old broker's permissions were not checked ({problem})"));
                return Ok(cautions);
            }
        };
        let user = self.old_user();
        let own = permissions.iter().filter(|it| it["user"] == user.as_str());
        let restricted = own.filter(|it| {
            !["configure", "write", "read"].iter().all(|access| allows_rollbacks(it, access))
        });
        let vhosts = restricted.filter_map(|it| Some(it["vhost"].as_str()?.to_owned()));
        let (vhosts, users) = (listed(vhosts.collect()), listed(unable_to_retry(&permissions)));
        if !vhosts.is_empty() {
            cautions.push(format!(
                "in these virtual hosts, user '{user}' cannot forward messages to the old broker: \
                 {vhosts}. Grant it configure, write and read permission on all resources there"
            ));
        }
        if !users.is_empty() {
            cautions.push(format!("{users}: {RETRY_WARNING}"));
        }
        Ok(cautions)
    }
}
