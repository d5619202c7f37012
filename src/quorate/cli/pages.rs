//! Fetches all pages of a list.

use quorate_wire::api;
use quorate_wire::status::Reason;

use super::context::Context;
use super::failure::Failure;
use super::wait::has_reason;

/// The largest page size that managers accept.
const PAGE: u32 = 1000;
/// Maximum number of restarts after a page token expires or its manager fails.
const RESTARTS: usize = 3;

macro_rules! all {
    ($(#[$doc:meta])* $name:ident, $call:ident, $request:ident -> $response:ident.$field:ident) => {
        $(#[$doc])*
        pub(crate) async fn $name(
            context: &Context,
            mut request: api::$request,
        ) -> Result<api::$response, Failure> {
            let list = Box::pin(async {
                request.page_size = PAGE;
                let mut restarts = 0;
                let mut whole = context.client.$call(request.clone()).await?;
                while !whole.next_page_token.is_empty() {
                    request.page_token = std::mem::take(&mut whole.next_page_token);
                    match context.client.$call(request.clone()).await {
                        Ok(next) => {
                            whole.$field.extend(next.$field);
                            whole.meta = next.meta;
                            whole.next_page_token = next.next_page_token;
                        }
                        // All pages must come from the same revision, so start over.
                        Err(error) if restarts < RESTARTS && has_reason(&error, Reason::PageTokenExpired) => {
                            restarts += 1;
                            request.page_token.clear();
                            whole = context.client.$call(request.clone()).await?;
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(whole)
            });
            context.within(list).await
        }
    };
}

all!(
    /// All jobs that the request asks for.
    jobs, list_jobs, ListJobsRequest -> ListJobsResponse.jobs
);
all!(
    /// All tasks that the request asks for.
    tasks, list_tasks, ListTasksRequest -> ListTasksResponse.tasks
);
all!(
    /// All nodes.
    nodes, list_nodes, ListNodesRequest -> ListNodesResponse.nodes
);
all!(
    /// All deployments that the request asks for.
    deployments, list_deployments, ListDeploymentsRequest -> ListDeploymentsResponse.deployments
);
all!(
    /// All secrets that the request asks for.
    secrets, list_secrets, ListSecretsRequest -> ListSecretsResponse.secrets
);
all!(
    /// All configs that the request asks for.
    configs, list_configs, ListConfigsRequest -> ListConfigsResponse.configs
);
all!(
    /// All networks that the request asks for.
    networks, list_networks, ListNetworksRequest -> ListNetworksResponse.networks
);
all!(
    /// All services that the request asks for.
    services, list_services, ListServicesRequest -> ListServicesResponse.services
);
all!(
    /// All volumes that the request asks for.
    volumes, list_volumes, ListVolumesRequest -> ListVolumesResponse.volumes
);
all!(
    /// All retained runs of a job.
    runs, list_runs, ListRunsRequest -> ListRunsResponse.runs
);
all!(
    /// All moves, backups and restores that the request asks for.
    transfers, list_volume_transfers, ListVolumeTransfersRequest -> ListVolumeTransfersResponse.transfers
);
all!(
    /// All volume policies that the request asks for.
    volume_policies, list_volume_policies, ListVolumePoliciesRequest -> ListVolumePoliciesResponse.policies
);
all!(
    /// All copies of a namespace's images.
    image_copies, list_image_copies, ListImageCopiesRequest -> ListImageCopiesResponse.copies
);
all!(
    /// All stacks that the request asks for.
    stacks, list_stacks, ListStacksRequest -> ListStacksResponse.stacks
);
