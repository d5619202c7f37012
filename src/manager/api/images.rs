//! `ImageService`. The leader serves every call about uploads, so that an upload stays on one manager.

mod entries;
mod rows;

use std::sync::Arc;

use quorate_model::{
    Invalid, Name,
    caps::Cap,
    image::{CHUNK_BYTES, PREFIX, check_blobs, namespace_of, platform_named_in},
};
use quorate_state::{
    ErrorKind, Rejection, Resource as _, State, Stored,
    image::platforms::new_platforms,
    pb::{ImageCopy, ImageOperation, ImageRecord, volume_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb, Page,
        image_service_client::ImageServiceClient,
        image_service_server::{ImageService, ImageServiceServer},
        namespace,
    },
    common::ImageBlob,
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access,
    api::{Context, common::written},
    blobs::{
        Blobs, digests,
        replication::Replicator,
        uploads::{Allowance, Chunk},
        verify,
    },
    core::{Core, routing::Router},
    relay::Relays,
    request::{
        invalid,
        leader::{LeaderRequest, writes},
        request_hash_of,
    },
};

/// Bounds a response. The next call lists the rest.
const MAX_MISSING: usize = 20_000;

/// Implements `ImageService`.
pub(super) struct ImageApi {
    core: Core,
    router: Router,
    blobs: Arc<Blobs>,
    replicator: Replicator,
    relays: Relays,
}

pub(super) fn server(context: &Context<'_>) -> ImageServiceServer<ImageApi> {
    let api = ImageApi {
        core: context.core.clone(),
        router: context.router.clone(),
        blobs: context.blobs.clone(),
        replicator: context.replicator.clone(),
        relays: context.relays.clone(),
    };
    ImageServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateImageRequest);

impl LeaderRequest for pb::CheckImageRequest {}

impl LeaderRequest for pb::CheckRegistryLoginRequest {}

impl LeaderRequest for pb::UploadImageBlobRequest {
    /// A repeated chunk has the wrong offset and is ignored.
    fn is_idempotent(&self) -> bool {
        true
    }
}

/// The request's namespace, which the access rules have checked and which must own the reference.
fn owner(within: &str, reference: &str) -> Result<Name, ApiError> {
    let within = namespace(within)?;
    let expected = format!("expected {PREFIX}{within}/NAME:TAG with a hexadecimal tag");
    namespace_of(reference)
        .filter(|owner| *owner == within)
        .ok_or_else(|| invalid(Invalid::new("reference", expected)))
}

impl ImageApi {
    async fn check(&self, request: pb::CheckImageRequest) -> Result<pb::CheckImageResponse, ApiError> {
        let namespace = owner(&request.namespace, &request.reference)?;
        let view = self.core.view(None).await?;
        let mut response = pb::CheckImageResponse { meta: Some(self.core.meta(&view)), ..Default::default() };
        if let Some(image) = view.get::<ImageRecord>(&request.reference) {
            // The caller is about to use it, so it must not be collected now.
            let blobs = self.blobs.all_of(&namespace, image).await.unwrap_or_default();
            response.present = !blobs.is_empty()
                && self.blobs.touch(&namespace, &digests(&blobs), self.core.clock.now()).await;
            response.replicated = response.present && self.replicator.majority_has(&namespace, &blobs).await;
            if let Some(offset) = request.entries_offset.filter(|_| image.files && response.present) {
                let whole = self.blobs.listing(&namespace, &image.blobs).await?;
                let (page, has_more) = entries::page(whole, offset as usize);
                response.listing = Some(page);
                response.has_more_entries = has_more;
            }
        }
        if !request.listings.is_empty() {
            check_blobs("listings", &request.listings).map_err(invalid)?;
            response.missing = self.missing_files(&namespace, &request.listings).await?;
        }
        Ok(response)
    }

    /// The listings that the leader lacks or, if it has them all, their packs.
    async fn missing_files(&self, namespace: &Name, listings: &[ImageBlob]) -> Result<Vec<String>, ApiError> {
        let now = Some(self.core.clock.now());
        let missing = self.blobs.missing(namespace, &digests(listings), now).await;
        if !missing.is_empty() {
            return Ok(missing);
        }
        let packs = self.blobs.packs(namespace, listings).await?;
        quorate_model::files::check(&packs).map_err(|why| invalid(Invalid::new("listings", why)))?;
        let named: Vec<String> = packs.into_iter().filter_map(|pack| Some(pack.blob?.digest)).collect();
        let mut missing = self.blobs.missing(namespace, &named, now).await;
        missing.truncate(MAX_MISSING);
        Ok(missing)
    }

    async fn upload(
        &self,
        request: pb::UploadImageBlobRequest,
    ) -> Result<pb::UploadImageBlobResponse, ApiError> {
        let namespace = namespace(&request.namespace)?;
        let blob = request.blob.unwrap_or_default();
        check_blobs("blob", std::slice::from_ref(&blob)).map_err(invalid)?;
        let end = request.offset.saturating_add(request.data.len() as u64);
        if request.data.len() > CHUNK_BYTES || end > blob.size_bytes {
            return Err(invalid(Invalid::new("data", "must be at most 512 KiB, and end within the blob")));
        }
        let chunk = Chunk { blob, offset: request.offset, data: request.data, at: self.core.clock.now() };
        let received_bytes = self.blobs.append(&namespace, chunk, self.allowance(&namespace)).await?;
        Ok(pb::UploadImageBlobResponse { meta: Some(self.core.meta(&self.core.node.view())), received_bytes })
    }

    fn allowance(&self, namespace: &Name) -> Allowance {
        let view = self.core.node.view();
        let cap = |cap| view.cap_for(namespace.as_str(), cap, access::author());
        Allowance {
            uploads: cap(Cap::Uploads),
            bytes: cap(Cap::BlobBytes),
            shares_disk: access::is_confined(),
        }
    }

    /// An administrator may choose any name: nobody else can then register it.
    async fn verify_name(&self, namespace: &Name, request: &pb::CreateImageRequest) -> Result<(), ApiError> {
        if access::grants().is_admin() {
            return Ok(());
        }
        let listing =
            if request.files { Some(self.blobs.listing(namespace, &request.blobs).await?) } else { None };
        let directory = self.blobs.directory(namespace);
        let tag = request.reference.rsplit(':').next().unwrap_or_default().to_owned();
        let blobs = request.blobs.clone();
        let check = move |_: &State| match listing {
            Some(listing) => verify::project_files(&directory, &tag, &listing),
            None => verify::image(&directory, &tag, &blobs),
        };
        let verified = self.core.plans.compute(&self.core.node.view(), Some(namespace), check).await?;
        verified.map_err(|why| invalid(Invalid::new("reference", why)))
    }

    /// Lets the scheduler know which nodes can run a new image.
    async fn record_platform(
        &self,
        namespace: &Name,
        request: &pb::CreateImageRequest,
    ) -> Result<(), ApiError> {
        let view = self.core.node.view();
        let is_new_image = !request.files && view.get::<ImageRecord>(&request.reference).is_none();
        let Some(configuration) = request.blobs.first().filter(|_| is_new_image) else { return Ok(()) };
        // One that exceeds a chunk does not parse, and its platform stays unknown.
        let platform = platform_named_in(&self.blobs.read(namespace, &configuration.digest, 0).await?);
        let record = new_platforms(&view, namespace, request.reference.clone(), Vec::from_iter(platform));
        self.core
            .record_images(ImageOperation { put_platforms: Vec::from_iter(record), ..Default::default() })
            .await
    }

    async fn list_copies(
        &self,
        request: pb::ListImageCopiesRequest,
        page: &Page,
    ) -> Result<pb::ListImageCopiesResponse, ApiError> {
        let namespace = namespace(&request.namespace)?;
        let prefix = format!("{namespace}/");
        let after = page.key(|key| Some(key.to_owned()))?;
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let rest =
            view.scan(ImageCopy::KIND, &prefix, after.as_deref()).filter_map(Stored::downcast::<ImageCopy>);
        let (copies, next_page_token) =
            pages.cut(&view, rest, page, ImageCopy::key, |copy| rows::describe(&view, copy));
        Ok(pb::ListImageCopiesResponse { meta: Some(self.core.meta(&view)), copies, next_page_token })
    }

    async fn register(&self, request: pb::CreateImageRequest) -> Result<pb::CreateImageResponse, ApiError> {
        let namespace = owner(&request.namespace, &request.reference)?;
        check_blobs("blobs", &request.blobs).map_err(invalid)?;
        request_hash_of(&request.request_id, || 0)?;
        for blob in &request.blobs {
            if self.blobs.size(&namespace, &blob.digest).await != Some(blob.size_bytes) {
                let message = format!("the leader does not have blob {}: upload it first", blob.digest);
                return Err(Rejection::new(ErrorKind::NotFound, message).into());
            }
        }
        if request.files
            && let Some(pack) = self.missing_files(&namespace, &request.blobs).await?.first()
        {
            let message = format!("the leader does not have blob {pack}: upload it first");
            return Err(Rejection::new(ErrorKind::NotFound, message).into());
        }
        self.verify_name(&namespace, &request).await?;
        self.record_platform(&namespace, &request).await?;
        let image = ImageRecord {
            reference: request.reference,
            blobs: request.blobs,
            created_ms: 0,
            files: request.files,
        };
        let revision =
            written::commit(&self.core, &request.request_id, Action::CreateImage(image).into()).await?;
        Ok(pb::CreateImageResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}

#[quorate_service_macro::service]
impl ImageService for ImageApi {
    async fn list_image_copies(
        &self,
        request: Request<pb::ListImageCopiesRequest>,
    ) -> Result<Response<pb::ListImageCopiesResponse>, Status> {
        let asked = request.get_ref();
        let page = Page::of(&["image copies", &asked.namespace], asked.page_size, &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward =
                async |channel, request| ImageServiceClient::new(channel).list_image_copies(request).await;
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list_copies(request.into_inner(), &page).await?))
    }

    async fn check_image(
        &self,
        request: Request<pb::CheckImageRequest>,
    ) -> Result<Response<pb::CheckImageResponse>, Status> {
        let forward = async |channel, request| ImageServiceClient::new(channel).check_image(request).await;
        self.router.write(request, |body| self.check(body), forward).await
    }

    async fn check_registry_login(
        &self,
        request: Request<pb::CheckRegistryLoginRequest>,
    ) -> Result<Response<pb::CheckRegistryLoginResponse>, Status> {
        let forward =
            async |channel, request| ImageServiceClient::new(channel).check_registry_login(request).await;
        self.router.write(request, |body| self.relays.check_login(body), forward).await
    }

    async fn upload_image_blob(
        &self,
        request: Request<pb::UploadImageBlobRequest>,
    ) -> Result<Response<pb::UploadImageBlobResponse>, Status> {
        let forward =
            async |channel, request| ImageServiceClient::new(channel).upload_image_blob(request).await;
        self.router.write(request, |body| self.upload(body), forward).await
    }

    async fn create_image(
        &self,
        request: Request<pb::CreateImageRequest>,
    ) -> Result<Response<pb::CreateImageResponse>, Status> {
        let forward = async |channel, request| ImageServiceClient::new(channel).create_image(request).await;
        self.router.write(request, |body| self.register(body), forward).await
    }
}
