//! The policies of namespaces, stacks and volumes.

use quorate_model::{InvalidList, batch::Schedule, protection};
use quorate_orchestrator::volumes::standby;
use quorate_state::{
    Resource as _, Stored,
    access::Permission,
    pb::volume_operation::Action,
    volume::{VolumePolicy, locations},
};
use quorate_wire::{
    api::{self as pb, Page, namespace, volume_service_client::VolumeServiceClient},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::{VolumeApi, key_prefix};
use crate::{
    access,
    api::common::written,
    request::{MAX_RESPONSE_BYTES, invalid},
};

fn refused(problems: InvalidList) -> ApiError {
    ApiError::invalid(Reason::ArgumentInvalid, "the policy", problems)
}

impl VolumeApi {
    pub(super) async fn set_policy(
        &self,
        request: pb::SetVolumePolicyRequest,
    ) -> Result<pb::SetVolumePolicyResponse, ApiError> {
        let mut policy = VolumePolicy {
            cluster_state_status: None,
            cluster_state_start_time: None,
            ..request.policy.unwrap_or_default()
        };
        policy.namespace = namespace(&policy.namespace)?.to_string();
        let view = self.core.node.view();
        policy.volume = locations::resolve(&view, &policy.namespace, &policy.volume);
        policy.covers_paths = access::allows(Permission::UseHostMount, Some(&policy.namespace));
        protection::check_policy(&policy).map_err(refused)?;
        protection::normalize(&mut policy);
        policy
            .backup
            .as_ref()
            .map(Schedule::of_backup)
            .transpose()
            .map_err(|error| invalid(error.invalid))?;
        let revision =
            written::commit(&self.core, &request.request_id, Action::SetPolicy(policy.clone()).into())
                .await?;
        let view = self.core.node.view();
        let warnings = standby::warnings::of_policy(&view, &policy);
        Ok(pb::SetVolumePolicyResponse { meta: Some(self.core.meta(&view)), revision, warnings })
    }

    pub(super) async fn delete_policy(
        &self,
        request: pb::DeleteVolumePolicyRequest,
    ) -> Result<pb::DeleteVolumePolicyResponse, ApiError> {
        let namespace = namespace(&request.namespace)?.to_string();
        let volume = locations::resolve(&self.core.node.view(), &namespace, &request.volume);
        let scope = VolumePolicy { namespace, stack: request.stack, volume, ..VolumePolicy::default() };
        let mut problems = InvalidList::default();
        protection::check_scope(&scope, &mut problems);
        problems.into_result().map_err(refused)?;
        let revision =
            written::commit(&self.core, &request.request_id, Action::DeletePolicy(scope).into()).await?;
        Ok(pb::DeleteVolumePolicyResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }

    pub(super) async fn policies(
        &self,
        request: Request<pb::ListVolumePoliciesRequest>,
    ) -> Result<Response<pb::ListVolumePoliciesResponse>, Status> {
        let body = request.get_ref();
        let prefix = key_prefix(&body.namespace)?;
        let page = Page::of(&["volume policies", &body.namespace], body.page_size, &body.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                let mut client =
                    VolumeServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                client.list_volume_policies(request).await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(&page, body.read.as_ref()).await?;
        let rest = view
            .scan(VolumePolicy::KIND, &prefix, after.as_deref())
            .filter_map(Stored::downcast::<VolumePolicy>);
        let (policies, next_page_token) =
            self.router.pages().cut(&view, rest, &page, |one| one.key(), |one| Some(one.clone()));
        Ok(Response::new(pb::ListVolumePoliciesResponse {
            meta: Some(self.core.meta(&view)),
            policies,
            next_page_token,
        }))
    }
}
