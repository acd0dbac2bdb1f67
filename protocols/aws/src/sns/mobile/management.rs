//! SMS and mobile push for the management API. It needs the same grants as SNS's API.

use isthmus_api::aws::{MobileGrant, MobileOperations, Pending, PendingList};
use isthmus_api::mobile::{
    CapturedMessages, CursorPage, PlatformApplication, PlatformEndpoint, PutPlatformApplication,
    SetEndpoint, SetSmsAttributes, SetSmsOptOut, SmsOptOut, SmsStatus,
};
use isthmus_api::sns::CreatedArn;

use super::grants::Reach;
use super::outbox::queue_name;
use super::rows::{self, show_endpoint};
use super::sms::phone_number;
use crate::common::error::{Code, Error};
use crate::sns::actor::Actor;
use crate::sns::listing::{listing, with_backlogs};
use crate::sns::management::{Operator, pending, texts};
use crate::sns::service_client;
use crate::sns::topic::DEFAULT_REGION;

impl MobileOperations for Operator {
    fn list_applications(&self) -> PendingList<'_, PlatformApplication> {
        pending(async move { Ok(listing(&self.shared, rows::applications(&self.actor()))) })
    }

    fn applications(&self, from: Option<String>) -> Pending<'_, CursorPage<PlatformApplication>> {
        pending(async move {
            let page = self.actor().applications(from.as_deref()).await?;
            let items = with_backlogs(&self.shared, page.items.iter().collect()).await?;
            Ok(CursorPage { items, next: page.next_token })
        })
    }

    fn application(&self, path: String) -> Pending<'_, PlatformApplication> {
        pending(async move {
            let application = self.actor().application(&path).await?;
            Ok(with_backlogs(&self.shared, vec![&application]).await?.remove(0))
        })
    }

    fn put_application(
        &self,
        path: String,
        request: PutPlatformApplication,
    ) -> Pending<'_, Option<CreatedArn>> {
        pending(async move {
            let (actor, attributes) = (self.actor(), texts(request.attributes));
            match actor.set_application_attributes(&path, &attributes).await {
                Err(error) if error.code == Code::NOT_FOUND => {
                    let region = request.region.as_deref().unwrap_or(DEFAULT_REGION);
                    let arn = actor.create_application(&path, region, &attributes).await?;
                    Ok(Some(CreatedArn { arn }))
                }
                updated => updated.map(|()| None),
            }
        })
    }

    fn delete_application(&self, path: String) -> Pending<'_, ()> {
        pending(async move { self.actor().delete_application(&path).await })
    }

    fn list_endpoints(&self, path: String) -> PendingList<'_, PlatformEndpoint> {
        pending(
            async move { Ok(listing(&self.shared, rows::endpoints(&self.actor(), &path).await?)) },
        )
    }

    fn endpoints(
        &self,
        path: String,
        from: Option<String>,
    ) -> Pending<'_, CursorPage<PlatformEndpoint>> {
        pending(async move {
            let (application, page) = self.actor().devices(&path, from.as_deref()).await?;
            let items = page.items.iter().map(|device| show_endpoint(&application, device));
            Ok(CursorPage { items: items.collect(), next: page.next_token })
        })
    }

    fn create_endpoint(&self, path: String, request: SetEndpoint) -> Pending<'_, CreatedArn> {
        pending(async move {
            let arn = self.actor().create_device(&path, &texts(request.attributes)).await?;
            Ok(CreatedArn { arn })
        })
    }

    fn update_endpoint(&self, path: String, id: String, request: SetEndpoint) -> Pending<'_, ()> {
        pending(async move {
            self.actor().set_device_attributes(&path, &id, &texts(request.attributes)).await
        })
    }

    fn delete_endpoint(&self, path: String, id: String) -> Pending<'_, ()> {
        pending(async move { self.actor().delete_device(&path, &id).await })
    }

    fn sms(&self) -> Pending<'_, SmsStatus> {
        pending(async move {
            let actor = self.actor();
            Ok(SmsStatus {
                attributes: actor.sms_attributes().await?,
                waiting: waiting_sms(&actor).await?,
                messages_per_minute: self.shared.sns().options.mobile.sms_per_minute,
            })
        })
    }

    fn set_sms_attributes(&self, request: SetSmsAttributes) -> Pending<'_, ()> {
        pending(async move { self.actor().set_sms_attributes(&texts(request.attributes)).await })
    }

    fn list_opt_outs(&self) -> PendingList<'_, SmsOptOut> {
        pending(async move { Ok(listing(&self.shared, rows::opt_outs(&self.actor()).await?)) })
    }

    fn opt_outs(&self, from: Option<String>) -> Pending<'_, CursorPage<SmsOptOut>> {
        pending(async move {
            let page = self.actor().opted_out(from.as_deref()).await?;
            let items = page.items.into_iter().map(|phone_number| SmsOptOut { phone_number });
            Ok(CursorPage { items: items.collect(), next: page.next_token })
        })
    }

    fn set_opt_out(&self, request: SetSmsOptOut) -> Pending<'_, ()> {
        pending(async move {
            let (actor, number) = (self.actor(), phone_number(&request.phone_number)?);
            match request.opted_out {
                true => actor.opt_out(&number).await,
                false => actor.opt_in(&number).await,
            }
        })
    }

    fn captured(&self, channel: Option<String>) -> Pending<'_, CapturedMessages> {
        pending(async move {
            let items = self.actor().captured(channel.as_deref()).await?;
            Ok(CapturedMessages { items, capture: self.shared.sns().options.mobile.capture })
        })
    }

    fn purge_captured(&self) -> Pending<'_, ()> {
        pending(async move { self.actor().purge_captured().await })
    }

    fn check_grant(&self, grant: MobileGrant) -> Pending<'_, ()> {
        let reach = match grant {
            MobileGrant::Sms => Reach::Sms,
            MobileGrant::Push => Reach::Push,
            MobileGrant::Captured => Reach::Captured,
        };
        pending(async move { self.actor().rights().may_manage(reach) })
    }
}

/// The SMS messages that were published directly and are not delivered yet.
async fn waiting_sms(actor: &Actor<'_>) -> Result<u64, Error> {
    let client = service_client(&actor.shared.broker, &actor.vhost).await?;
    let outbox = client.describe_queue(&queue_name(None)).await;
    Ok(outbox.map_or(0, |queue| queue.ready + queue.taken + queue.delayed))
}
