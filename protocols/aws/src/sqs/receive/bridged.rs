//! Messages that a bridge has taken for a Lambda function, as ReceiveMessage would return them.

use isthmus_aws_mapping::forward::SqsQueue;
use isthmus_model::Taken;

use super::{Shown, Wanted, Writer};
use crate::common::address::url;
use crate::common::answer::Answer;
use crate::common::error::Error;
use crate::common::protocol::Protocol;
use crate::common::queue::{Naming, Queue};
use crate::common::shared::Shared;
use crate::sns::{Reader, signer_for};
use crate::sqs::SERVICE;
use crate::sqs::handle::Sealer;

impl Shared {
    /// The response in JSON, with all attributes.
    pub(crate) async fn show_taken(&self, of: SqsQueue, taken: &Taken) -> Result<Vec<u8>, Error> {
        let SqsQueue { region, vhost, name, description } = of;
        let signer = signer_for(self, &vhost, &name, &taken.deliveries).await?;
        let account = self.accounts.of(&vhost);
        let base = self.options.url.as_deref().unwrap_or("http://localhost");
        let writer = Writer {
            url: &|name: &str| url(base, &account, name),
            notifications: Reader {
                shared: self,
                vhost: &vhost,
                queue: &name,
                signer: signer.as_deref(),
            },
            queue: &Queue::new(&name, description),
            shown: &Shown { system: vec!["All".to_owned()], attributes: vec![Wanted::All] },
            naming: Naming { region: &region, account: &account },
            encodings: self.broker.encodings(),
            sealer: Sealer::new(&*self.handles),
            taken,
            now_ms: self.env.now_ms(),
        };
        let answer = Answer::new(Protocol::Json, SERVICE.xml, "ReceiveMessage", 0);
        Ok(writer.write_all(answer)?.finish("").into())
    }
}
