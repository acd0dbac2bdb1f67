//! Messages: publishing, browsing, moving, scheduling and tracing them.

pub(crate) mod actions;
pub(crate) mod browse;
pub(crate) mod decoded;
mod fetch;
mod find;
pub(crate) mod jobs;
mod lossy;
pub(crate) mod publish;
pub(crate) mod scan;
mod scheduled;
mod trace;
mod transactions;

use crate::api::routes::{Route, table};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/scheduled/{vhost}" management scheduled::list "Scheduled messages, paginated";
    delete "/api/scheduled/{vhost}" management scheduled::remove_all "Delete scheduled messages";
    delete "/api/scheduled/{vhost}/{id}" management scheduled::remove "Delete a scheduled message";
    get    "/api/transactions" management transactions::list "Prepared XA transactions";
    post   "/api/transactions/{vhost}/{user}/{xid}/commit" administrator transactions::commit "Commit a prepared transaction";
    post   "/api/transactions/{vhost}/{user}/{xid}/rollback" administrator transactions::rollback "Roll back a prepared transaction";
    delete "/api/transactions/{vhost}/{user}/{xid}" administrator transactions::forget "Forget a transaction that an operator has completed";
    get    "/api/queues/{vhost}/{name}/messages" management browse::list "Browse messages without changing them";
    get    "/api/message-search/{vhost}" management find::get "Search all queues for messages in any state, by `text` or `selector`";
    post   "/api/queues/{vhost}/{name}/messages/act" management actions::post "Delete, move or copy messages, or redrive dead letters to their sources";
    post   "/api/queues/{vhost}/{name}/get" management fetch::post "Get messages, and requeue or remove them";
    post   "/api/exchanges/{vhost}/{name}/publish" management publish::post "Publish a message";
    get    "/api/jobs" management jobs::list "The jobs of this user; for administrators, of all";
    get    "/api/jobs/{id}" management jobs::get "The progress of a job";
    delete "/api/jobs/{id}" management jobs::stop "Stop a job, or dismiss an interrupted one; completed work is not undone";
    get    "/api/trace/{vhost}" management trace::follow "Trace messages: one line of JSON per event. Needs the tag monitoring or policymaker";
};
