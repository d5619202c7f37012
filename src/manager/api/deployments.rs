//! `DeploymentService`.

use quorate_model::{Invalid, Job, JobId, JobVersion, Selector};
use quorate_state::{
    Receipt, Resource as _, State, Stored,
    pb::{Deployment, RolloutControl, RolloutVerb, rollout_operation::Kind},
};
use quorate_wire::{
    api::{
        self as pb, Page,
        deployment_service_client::DeploymentServiceClient,
        deployment_service_server::{DeploymentService, DeploymentServiceServer},
        namespace,
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::check_spec,
    api::{
        Context,
        common::{
            replayed,
            written::{self, on_leader},
        },
        jobs::find,
    },
    core::{Core, routing::Router},
    request::{invalid, leader::writes, name, request_hash_of},
};

/// Implements `DeploymentService`.
#[derive(Clone)]
pub(super) struct DeploymentApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> DeploymentServiceServer<DeploymentApi> {
    let api = DeploymentApi { core: context.core.clone(), router: context.router.clone() };
    DeploymentServiceServer::new(api).accept_compressed(Gzip)
}

writes!(ControlDeploymentRequest);

/// The retained deployments of a job, newest first.
pub(super) fn of_job<'a>(view: &'a State, job: &Job) -> impl Iterator<Item = pb::Deployment> + use<'a> {
    view.scan(Deployment::KIND, &format!("{}/", job.key()), None).rev().filter_map(pb::deployment)
}

/// The deployment of a version, or the latest one for 0.
fn select(view: &State, job: &Job, version: u32) -> Result<pb::Deployment, ApiError> {
    of_job(view, job).find(|one| version == 0 || one.version == version).ok_or_else(|| {
        let known: Vec<String> = of_job(view, job).map(|one| one.version.to_string()).collect();
        let text = if known.is_empty() {
            format!("job {} has no deployment: one starts when a service or global job is updated", job.key())
        } else {
            format!(
                "job {} has no deployment of version {version}: use one of {}",
                job.key(),
                known.join(", ")
            )
        };
        ApiError::new(Reason::ResourceNotFound, text)
    })
}

impl DeploymentApi {
    async fn control(
        &self,
        request: pb::ControlDeploymentRequest,
    ) -> Result<pb::ControlDeploymentResponse, ApiError> {
        let key = (namespace(&request.namespace)?, name("job", &request.job)?);
        let verb = match request.action() {
            pb::DeploymentAction::Promote => RolloutVerb::Promote,
            pb::DeploymentAction::Pause => RolloutVerb::Pause,
            pb::DeploymentAction::Resume => RolloutVerb::Resume,
            pb::DeploymentAction::Rollback => RolloutVerb::Rollback,
            pb::DeploymentAction::Unspecified => {
                return Err(invalid(Invalid::new("action", "required: promote, pause, resume or rollback")));
            }
        };
        let mut control = RolloutControl {
            namespace: key.0.to_string(),
            job: key.1.to_string(),
            version: request.version,
            verb: verb.into(),
        };
        let idempotency =
            request_hash_of(&request.request_id, || pb::fingerprint("ControlDeployment", &request))?;
        let idempotency = idempotency.filter(|_| !request.validate_only);
        let view = self.core.view(None).await?;
        if verb == RolloutVerb::Rollback && replayed(&view, idempotency.as_ref()).is_none() {
            let job = find(&view, &key)?;
            let deployment = select(&view, job, request.version)?;
            if let Some(spec) = job.specs.get(&JobVersion(deployment.previous_version)) {
                check_spec(&view, spec)?;
            }
            // The permission was checked for what this deployment restores.
            control.version = deployment.version;
        }
        let done =
            written::operation(&self.core, Kind::Control(control).into(), idempotency, request.validate_only)
                .await?;
        let deployment = match done.receipt {
            Receipt::Job { id, version, .. } => {
                done.view.job(id).and_then(|job| of_job(&done.view, job).find(|one| one.version <= version.0))
            }
            _ => None,
        };
        Ok(pb::ControlDeploymentResponse {
            meta: Some(self.core.meta(&done.view)),
            deployment,
            revision: done.revision,
        })
    }

    async fn list(
        &self,
        request: pb::ListDeploymentsRequest,
        page: &Page,
    ) -> Result<pb::ListDeploymentsResponse, ApiError> {
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let after = page.key(|key| Some(key.to_owned()))?;
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let prefix = match (request.namespace.as_str(), request.job.as_str()) {
            ("", "") => String::new(),
            (ns, "") => format!("{}/", namespace(ns)?),
            (ns, job) => format!("{}/", find(&view, &(namespace(ns)?, name("job", job)?))?.key()),
        };
        let wanted = |stored: &&Stored| {
            let spec = stored.downcast::<Deployment>().and_then(|one| view.job(JobId(one.job_id))?.spec());
            spec.is_some_and(|spec| selector.matches(&spec.labels))
        };
        let rest = view.scan(Deployment::KIND, &prefix, after.as_deref()).filter(wanted);
        let (deployments, next_page_token) =
            pages.cut(&view, rest, page, |stored| stored.key(), pb::deployment);
        Ok(pb::ListDeploymentsResponse { meta: Some(self.core.meta(&view)), deployments, next_page_token })
    }
}

#[quorate_service_macro::service]
impl DeploymentService for DeploymentApi {
    async fn get_deployment(
        &self,
        request: Request<pb::GetDeploymentRequest>,
    ) -> Result<Response<pb::GetDeploymentResponse>, Status> {
        let request = request.into_inner();
        let key = (namespace(&request.namespace)?, name("job", &request.job)?);
        let view = self.core.view(request.read.as_ref()).await?;
        let deployment = Some(select(&view, find(&view, &key)?, request.version)?);
        Ok(Response::new(pb::GetDeploymentResponse { meta: Some(self.core.meta(&view)), deployment }))
    }

    async fn list_deployments(
        &self,
        request: Request<pb::ListDeploymentsRequest>,
    ) -> Result<Response<pb::ListDeploymentsResponse>, Status> {
        let asked = request.get_ref();
        let page = Page::of(
            &["deployments", &asked.namespace, &asked.job, &asked.selector],
            asked.page_size,
            &asked.page_token,
        )?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                DeploymentServiceClient::new(channel).list_deployments(request).await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }

    async fn control_deployment(
        &self,
        request: Request<pb::ControlDeploymentRequest>,
    ) -> Result<Response<pb::ControlDeploymentResponse>, Status> {
        on_leader!(self.control(request), DeploymentServiceClient::control_deployment)
    }
}
