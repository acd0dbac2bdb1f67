//! The operations of Firehose, except those that `put` records.

use isthmus_firehose::Destination;
use isthmus_iam::TagChange;
use isthmus_model::{Action, Creator};
use serde_json::{Value, json};

use super::access::{Requester, check, owner_access, owner_of};
use super::catalog::DeliveryStream;
use super::changes::Change;
use super::definition::{Arn, Definition, Encryption, Source, key_of};
use super::parameters::{self, AWS_KEY, CUSTOMER_KEY, DIRECT_PUT, FROM_KINESIS, stream_name};
use super::{invalid, put};
use crate::common::access::Target;
use crate::common::answer::{Answer, XmlStyle};
use crate::common::call::{Call, sees};
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;
use crate::common::service::{Operation, Service, invalid_action};
use crate::common::value::Fields;
use crate::kinesis::validate::{self, missing};

/// A delivery stream has one destination.
const DESTINATION_ID: &str = "destinationId-000000000001";

/// Firehose's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "firehose",
    protocols: &[Protocol::Json11, Protocol::Cbor],
    target_prefix: Some("Firehose_20150804."),
    version: None,
    xml: XmlStyle::NONE,
    operations: &[
        Operation::new("PutRecordBatch", |c, f| Box::pin(put::put_record_batch(c, f))),
        Operation::new("PutRecord", |c, f| Box::pin(put::put_record(c, f))),
        Operation::new("CreateDeliveryStream", |c, f| Box::pin(create(c, f))),
        Operation::new("DeleteDeliveryStream", |c, f| Box::pin(delete(c, f))),
        Operation::new("DescribeDeliveryStream", |c, f| Box::pin(describe(c, f))),
        Operation::new("ListDeliveryStreams", |c, f| Box::pin(list(c, f))),
        Operation::new("UpdateDestination", |c, f| Box::pin(update_destination(c, f))),
        Operation::new("TagDeliveryStream", |c, f| Box::pin(tag(c, f))),
        Operation::new("UntagDeliveryStream", |c, f| Box::pin(untag(c, f))),
        Operation::new("ListTagsForDeliveryStream", |c, f| Box::pin(list_tags(c, f))),
        Operation::new("StartDeliveryStreamEncryption", |c, f| Box::pin(start_encryption(c, f))),
        Operation::new("StopDeliveryStreamEncryption", |c, f| Box::pin(stop_encryption(c, f))),
    ],
    unknown_operation: invalid_action,
};

fn only_for_direct_puts() -> Error {
    invalid(format!("Server-side encryption is only for delivery streams of type {DIRECT_PUT}."))
}

fn type_of(def: &Definition) -> &'static str {
    if def.source.is_some() { FROM_KINESIS } else { DIRECT_PUT }
}

async fn create(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let (name, source) = (stream_name(fields)?, parameters::source(fields)?);
    let mut def = Definition::new(call.env(), call.region);
    def.set_creator(if call.caller.is_of_management() {
        Creator::Operator
    } else {
        Creator::Client
    });
    def.throughput_hint = parameters::throughput_hint(fields)?;
    def.encryption = parameters::encryption(fields)?;
    def.tags = parameters::tags(fields)?.unwrap_or_default();
    if source.is_some() && def.encryption.is_some() {
        return Err(only_for_direct_puts());
    }
    let mut requester = Requester::of(call).await?;
    let tag_change = TagChange { set: def.tags.clone(), removed: Vec::new() };
    requester.authorize(name, Some(&def.tags), Some(&tag_change)).await?;
    check(&mut *requester.access, Action::Configure, name).await?;
    let destination = Destination::from_request(&fields.to_json())?;
    requester.may_choose(name, &destination).await?;
    let (shared, author) = (requester.shared, requester.author());
    let account = requester.account;
    if let Some(source) = source {
        if source.address.account != Some(&account.id) {
            return Err(invalid(
                "The source stream must be in the account of the delivery stream.",
            ));
        }
        let source = def.source.insert(Source {
            stream: source.address.stream.to_owned(),
            region: source.region.to_owned(),
            role_arn: source.role_arn.to_owned(),
            owner: owner_of(call).await?,
        });
        owner_access(shared, &account.vhost, source).await?;
    }
    let change = Change::begin(shared, author).await;
    def.set_destination(&*shared.keys, &destination)?;
    change.create(key_of(&account.vhost, name), def).await?;
    let arn = Arn { region: call.region, account: &account.id, name }.to_string();
    Ok(call.answer_with(&json!({ "DeliveryStreamARN": arn })))
}

async fn delete(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let (name, mut requester) = (stream_name(fields)?, Requester::of(call).await?);
    let stream = requester.find(name, Some(Action::Configure), None).await?;
    let author = requester.author();
    Change::begin(requester.shared, author).await.delete(&stream).await?;
    Ok(call.answer(0))
}

async fn describe(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = stream_name(fields)?;
    validate::number(fields, "Limit", 1..=10_000)?;
    let after = validate::text(fields, "ExclusiveStartDestinationId", 1..=100)?;
    let stream = Requester::of(call).await?.find(name, None, None).await?;
    let (DeliveryStream { def, destination, .. }, shared) = (&*stream, &call.connection.shared);
    let mut destination = destination.description();
    destination.insert("DestinationId".to_owned(), DESTINATION_ID.into());
    let source = match (&def.source, def.throughput_hint) {
        (Some(source), _) => json!({ "KinesisStreamSourceDescription": {
            "KinesisStreamARN": stream.source_arn(shared),
            "RoleARN": source.role_arn,
            "DeliveryStartTimestamp": def.created_ms,
        }}),
        (None, Some(hint)) => {
            json!({ "DirectPutSourceDescription": { "ThroughputHintInMBs": hint } })
        }
        (None, None) => Value::Null,
    };
    let encryption = match def.encryption.as_ref().filter(|_| shared.reports_encryption()) {
        None => json!({ "Status": "DISABLED" }),
        Some(Encryption { key_arn }) => {
            let kind = if key_arn.is_some() { CUSTOMER_KEY } else { AWS_KEY };
            json!({ "Status": "ENABLED", "KeyType": kind, "KeyARN": key_arn })
        }
    };
    let destinations = Vec::from_iter((after < Some(DESTINATION_ID)).then_some(destination));
    Ok(call.answer_with(&json!({ "DeliveryStreamDescription": {
        "DeliveryStreamName": name,
        "DeliveryStreamARN": stream.arn(shared),
        "DeliveryStreamStatus": "ACTIVE",
        "DeliveryStreamEncryptionConfiguration": encryption,
        "DeliveryStreamType": type_of(def),
        "VersionId": def.version.to_string(),
        "CreateTimestamp": def.created_ms,
        "LastUpdateTimestamp": def.updated_ms,
        "Source": source,
        "Destinations": destinations,
        "HasMoreDestinations": false,
    }})))
}

async fn list(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let limit = validate::number(fields, "Limit", 1..=10_000)?.unwrap_or(10) as usize;
    let wanted = parameters::stream_type(fields)?;
    let after = parameters::name(fields, "ExclusiveStartDeliveryStreamName")?.unwrap_or_default();
    let Requester { shared, account, mut access, .. } = Requester::of(call).await?;
    call.authorize("firehose", call.operation, &Target::named(&account.id, "*")).await?;
    let (catalog, mut names) = (&shared.firehose().catalog, Vec::new());
    let settings = catalog.settings();
    let keys = settings.starting_at(key_of(&account.vhost, after)).map(|(key, _)| key);
    for key in keys.filter(|key| *key.name != *after).collect::<Vec<_>>() {
        let is_of = |kind| catalog.get(key).is_some_and(|stream| type_of(&stream.def) == kind);
        if wanted.is_none_or(is_of) && sees(&mut *access, &key.name).await {
            names.push(&*key.name);
        }
        if names.len() > limit {
            break;
        }
    }
    let has_more = names.len() > limit;
    names.truncate(limit);
    Ok(call
        .answer_with(&json!({ "DeliveryStreamNames": names, "HasMoreDeliveryStreams": has_more })))
}

async fn update_destination(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let text =
        |member, max| validate::text(fields, member, 1..=max)?.ok_or_else(|| missing(member));
    let name = stream_name(fields)?;
    let (version, id) = (text("CurrentDeliveryStreamVersionId", 50)?, text("DestinationId", 100)?);
    let mut requester = Requester::of(call).await?;
    let stream = requester.find(name, Some(Action::Configure), None).await?;
    if id != DESTINATION_ID {
        return Err(invalid(format!("Destination Id {id} not found")));
    }
    let check_version = |def: &Definition| {
        let text = format!(
            "Cannot update firehose: {name} since the current version id: {} and specified version \
             id: {version} do not match",
            def.version
        );
        let is_current = def.version.to_string() == version;
        if is_current { Ok(()) } else { Err(Error::new(Code::CONCURRENT_MODIFICATION, text)) }
    };
    check_version(&stream.def)?;
    let (shared, author) = (requester.shared, requester.author());
    let destination = stream.def.open_destination(&*shared.keys)?.updated(&fields.to_json())?;
    requester.may_choose(name, &destination).await?;
    // Whoever chooses where the records go must be able to read them.
    let mut source = stream.def.source.clone();
    if let Some(source) = &mut source {
        source.owner = owner_of(call).await?;
        owner_access(shared, &stream.key.vhost, source).await?;
    }
    let update = |def: &mut Definition| {
        check_version(def)?;
        def.source = source;
        def.bump_version(&shared.env);
        def.set_destination(&*shared.keys, &destination)
    };
    Change::begin(shared, author).await.edit(&stream, update).await?;
    Ok(call.answer(0))
}

/// Changes what needs only the configure permission.
async fn edit(
    call: &Call<'_>,
    name: &str,
    tag_change: Option<&TagChange>,
    edit: impl FnOnce(&mut Definition) -> Result<(), Error>,
) -> Result<Answer, Error> {
    let mut requester = Requester::of(call).await?;
    let stream = requester.find(name, Some(Action::Configure), tag_change).await?;
    let (shared, author) = (requester.shared, requester.author());
    Change::begin(shared, author).await.edit(&stream, edit).await.map(|()| call.answer(0))
}

async fn change_tags(call: &Call<'_>, name: &str, change: TagChange) -> Result<Answer, Error> {
    let apply = |def: &mut Definition| {
        def.tags.retain(|key, _| !change.removed.contains(key));
        def.tags.extend(change.set.clone());
        parameters::check_tags(&def.tags)
    };
    edit(call, name, Some(&change), apply).await
}

async fn tag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let (name, set) = (stream_name(fields)?, parameters::tags(fields)?);
    let set = set.ok_or_else(|| missing("Tags"))?;
    change_tags(call, name, TagChange { set, removed: Vec::new() }).await
}

async fn untag(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let (name, removed) = (stream_name(fields)?, parameters::tag_keys(fields)?);
    change_tags(call, name, TagChange { removed, ..TagChange::default() }).await
}

async fn list_tags(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let name = stream_name(fields)?;
    let after = validate::text(fields, "ExclusiveStartTagKey", 1..=128)?;
    let limit = validate::number(fields, "Limit", 1..=parameters::TAGS_MAX as u32)?;
    let stream = Requester::of(call).await?.find(name, None, None).await?;
    let mut tags = stream.def.tags.iter().filter(|(key, _)| Some(key.as_str()) > after);
    let page = tags.by_ref().take(limit.map_or(usize::MAX, |limit| limit as usize));
    let page: Vec<_> = page.map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
    Ok(call.answer_with(&json!({ "Tags": page, "HasMoreTags": tags.next().is_some() })))
}

async fn set_encryption(
    call: &Call<'_>,
    name: &str,
    encryption: Option<Encryption>,
) -> Result<Answer, Error> {
    let set = |def: &mut Definition| {
        def.encryption = encryption;
        if def.source.is_none() { Ok(()) } else { Err(only_for_direct_puts()) }
    };
    edit(call, name, None, set).await
}

async fn start_encryption(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    let (name, encryption) = (stream_name(fields)?, parameters::encryption(fields)?);
    let encryption = encryption.unwrap_or(Encryption { key_arn: None });
    set_encryption(call, name, Some(encryption)).await
}

async fn stop_encryption(call: &Call<'_>, fields: Fields<'_, '_>) -> Result<Answer, Error> {
    set_encryption(call, stream_name(fields)?, None).await
}
