//! `NotificationService`.

mod input;

use std::{path::PathBuf, time::Duration};

use quorate_base::Timestamp;
use quorate_pki::{keyring::DataKey, webhook::SigningSecret};
use quorate_state::{
    Command, State,
    notification::{self, queue},
    pb::{OpenAlert, Webhook, WebhookEndpoint, notification_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb,
        notification_service_client::NotificationServiceClient,
        notification_service_server::{NotificationService, NotificationServiceServer},
    },
    common::{moment, timestamp},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use self::input::Input;
use crate::{
    access::principal,
    api::{
        Context,
        common::written::{self, on_leader},
    },
    core::{Core, routing::Router},
    keys,
    request::{
        invalid,
        leader::{LeaderRequest, writes},
        name, request_hash_of,
    },
    webhook::{
        self,
        endpoint::{self, Opened},
        message::Message,
    },
};

const MAX_LISTED_ALERTS: usize = 1_000;
/// Short enough for the result to reach the caller through a follower.
const TEST_TIMEOUT: Duration = Duration::from_secs(7);

pub(super) struct NotificationApi {
    core: Core,
    router: Router,
    data_dir: PathBuf,
}

pub(super) fn server(context: &Context<'_>) -> NotificationServiceServer<NotificationApi> {
    let api = NotificationApi {
        core: context.core.clone(),
        router: context.router.clone(),
        data_dir: context.config.data_dir.clone(),
    };
    NotificationServiceServer::new(api).accept_compressed(Gzip)
}

writes!(SetNotificationTargetRequest, DeleteNotificationTargetRequest);
impl LeaderRequest for pb::TestNotificationTargetRequest {}

fn describe(view: &State, webhook: &Webhook) -> pb::NotificationTarget {
    let WebhookEndpoint { name, origin, settings, .. } = webhook.endpoint.clone().unwrap_or_default();
    pb::NotificationTarget {
        name,
        origin,
        settings,
        pending: u32::try_from(queue::pending(view, webhook).count()).unwrap_or(u32::MAX),
        dropped: webhook.dropped,
        refused: webhook.refused,
        failures: webhook.failures,
        error: webhook.error.clone(),
        delivery_time: (webhook.delivered_ms > 0)
            .then(|| timestamp(Timestamp::from_millis(webhook.delivered_ms))),
    }
}

fn stored_secret(webhook: &Webhook, key: &DataKey) -> Result<SigningSecret, ApiError> {
    Ok(endpoint::open(&webhook.endpoint.clone().unwrap_or_default(), key)?.secret)
}

/// What identifies a request among its retries, each of which has new ciphertexts and perhaps a new random secret.
fn fingerprint(request: &pb::SetNotificationTargetRequest, key: &DataKey) -> u64 {
    let keyed = key.fingerprint("webhook/request", &prost::Message::encode_to_vec(request));
    xxhash_rust::xxh3::xxh3_64(&keyed)
}

/// The used bytes of the file system of `path`, and those together with the available ones.
fn disk_use(path: &std::path::Path) -> Option<(u64, u64)> {
    let space = nix::sys::statvfs::statvfs(path).ok()?;
    let used = space.blocks().saturating_sub(space.blocks_free()).saturating_mul(space.fragment_size());
    Some((used, used.saturating_add(space.blocks_available().saturating_mul(space.fragment_size()))))
}

impl NotificationApi {
    async fn set(
        &self,
        request: pb::SetNotificationTargetRequest,
    ) -> Result<pb::SetNotificationTargetResponse, ApiError> {
        let name = name("name", &request.name)?;
        let Input { url, secret, settings } = input::accept(&request).map_err(invalid)?;
        // A malformed request must not create the data key.
        request_hash_of(&request.request_id, || 0)?;
        let key = Box::pin(keys::shared_key(&self.core)).await?;
        let secret = match (secret, self.core.view(None).await?.get::<Webhook>(name.as_str())) {
            (Some(given), _) => given,
            (None, Some(old)) => stored_secret(old, &key)?,
            (None, None) => SigningSecret::generate()
                .map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?,
        };
        let sealed = endpoint::seal(name.as_str(), &Opened { url, secret }, settings, &key)?;
        let idempotency = request_hash_of(&request.request_id, || fingerprint(&request, &key))?;
        let command = Command::from(Action::Set(sealed));
        let revision = Box::pin(self.core.submit_operation(principal(), idempotency, command)).await?;
        // After a retry, the secret that counts is that of the first attempt.
        let view = self.core.node.view();
        let webhook = notification::find(&view, name.as_str())?;
        Ok(pb::SetNotificationTargetResponse {
            meta: Some(self.core.meta(&view)),
            target: Some(describe(&view, webhook)),
            signing_secret: stored_secret(webhook, &key)?.expose(),
            revision,
        })
    }

    async fn delete(
        &self,
        request: pb::DeleteNotificationTargetRequest,
    ) -> Result<pb::DeleteNotificationTargetResponse, ApiError> {
        let command = Action::Delete(name("name", &request.name)?.to_string()).into();
        let revision = written::commit(&self.core, &request.request_id, command).await?;
        Ok(pb::DeleteNotificationTargetResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            revision,
        })
    }

    /// Runs on the leader, whose network is the one that real messages take.
    async fn test(
        &self,
        request: pb::TestNotificationTargetRequest,
    ) -> Result<pb::TestNotificationTargetResponse, ApiError> {
        let name = name("name", &request.name)?;
        let view = self.core.view(None).await?;
        let endpoint = notification::find(&view, name.as_str())?.endpoint.clone().unwrap_or_default();
        // Being locked is an error of the call, not of the target.
        keys::data_key(&self.core)?;
        let meta = self.core.meta(&view);
        let message = Message::test(meta.cluster_id.clone(), self.core.clock.now());
        let sent = webhook::send(&self.core, &endpoint, &message, self.core.at_most(TEST_TIMEOUT)).await;
        Ok(pb::TestNotificationTargetResponse {
            meta: Some(meta),
            delivered: sent.is_ok(),
            error: sent.err().map(|failure| failure.text).unwrap_or_default(),
        })
    }
}

#[quorate_service_macro::service]
impl NotificationService for NotificationApi {
    async fn get_notifications(
        &self,
        request: Request<pb::GetNotificationsRequest>,
    ) -> Result<Response<pb::GetNotificationsResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let listed = view.list::<OpenAlert>("").take(MAX_LISTED_ALERTS);
        let omitted = view.count::<OpenAlert>().saturating_sub(MAX_LISTED_ALERTS);
        Ok(Response::new(pb::GetNotificationsResponse {
            meta: Some(self.core.meta(&view)),
            targets: view.list::<Webhook>("").map(|webhook| describe(&view, webhook)).collect(),
            alerts: listed.filter_map(|open| open.alert.clone()).collect(),
            omitted_alerts: u32::try_from(omitted).unwrap_or(u32::MAX),
        }))
    }

    async fn list_incidents(
        &self,
        request: Request<pb::ListIncidentsRequest>,
    ) -> Result<Response<pb::ListIncidentsResponse>, Status> {
        let pb::ListIncidentsRequest { read, since, until } = request.into_inner();
        let view = self.core.view(read.as_ref()).await?;
        let overlaps = |incident: &&pb::Incident| {
            let start = incident.alert.as_ref().and_then(|alert| alert.start_time);
            let had_ended =
                incident.end_time.zip(since).is_some_and(|(end, since)| moment(&end) < moment(&since));
            let began_later = start.zip(until).is_some_and(|(start, until)| moment(&start) > moment(&until));
            !had_ended && !began_later
        };
        let incidents = notification::incidents::all(&view).into_iter().filter(overlaps).cloned().collect();
        Ok(Response::new(pb::ListIncidentsResponse { meta: Some(self.core.meta(&view)), incidents }))
    }

    async fn set_notification_target(
        &self,
        request: Request<pb::SetNotificationTargetRequest>,
    ) -> Result<Response<pb::SetNotificationTargetResponse>, Status> {
        keys::require_private(&self.core, None)?;
        on_leader!(self.set(request), NotificationServiceClient::set_notification_target)
    }

    async fn delete_notification_target(
        &self,
        request: Request<pb::DeleteNotificationTargetRequest>,
    ) -> Result<Response<pb::DeleteNotificationTargetResponse>, Status> {
        on_leader!(self.delete(request), NotificationServiceClient::delete_notification_target)
    }

    async fn test_notification_target(
        &self,
        request: Request<pb::TestNotificationTargetRequest>,
    ) -> Result<Response<pb::TestNotificationTargetResponse>, Status> {
        let local = |body| Box::pin(self.test(body));
        let forward = async |channel, request| {
            NotificationServiceClient::new(channel).test_notification_target(request).await
        };
        self.router.write(request, local, forward).await
    }

    async fn get_manager_checkup(
        &self,
        _request: Request<pb::GetManagerCheckupRequest>,
    ) -> Result<Response<pb::GetManagerCheckupResponse>, Status> {
        let data_dir = self.data_dir.clone();
        let disk = tokio::task::spawn_blocking(move || disk_use(&data_dir)).await;
        let (disk_bytes, disk_capacity_bytes) = disk.ok().flatten().unwrap_or_default();
        let validities = self.core.security.tls().map(|tls| tls.validities()).unwrap_or_default();
        let certificates = validities.into_iter().map(|(name, start, end)| pb::ManagerCertificate {
            name: name.to_owned(),
            start_time: Some(timestamp(start)),
            expire_time: Some(timestamp(end)),
        });
        let notice = self.core.backups.notice(self.core.name.as_str());
        Ok(Response::new(pb::GetManagerCheckupResponse {
            meta: Some(self.core.meta(&self.core.node.view())),
            disk_bytes,
            disk_capacity_bytes,
            backup_error: notice.map(|notice| notice.words).unwrap_or_default(),
            certificates: certificates.collect(),
        }))
    }
}
