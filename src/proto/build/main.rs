//! Generates the code of the packages below `proto/`, except the storage format.

mod fields;
mod shapes;
mod unary;

use std::{
    env,
    error::Error,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use prost::Message as _;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Packages that clients may see: they have JSON and are part of the reflection service.
const PUBLIC: [&str; 2] = ["quorate.api.v1", "quorate.common.v1"];

/// Messages that carry secrets or credentials. Their `Debug` output is only their name.
const CONFIDENTIAL: &[(&str, &str)] = &[
    ("api", "CheckRegistryLoginRequest"),
    ("api", "CreateSecretRequest"),
    ("api", "ParseJobFileRequest"),
    ("api", "PlanComposeFileRequest"),
    ("api", "RotateSecretRequest"),
    ("api", "SetDnsZoneRequest"),
    ("api", "StackData"),
    ("api", "StackSources"),
    ("api", "StackSourceFile"),
    ("api", "GetUnlockKeyResponse"),
    ("api", "UpdateKeyringResponse"),
    ("api", "UnlockKeyringRequest"),
    ("common", "SealedFiles"),
    ("agent", "BackupRepository"),
    ("agent", "FetchSecretsResponse"),
    ("agent", "GatewayCertificate"),
    ("agent", "GatewayUsers"),
    ("agent", "GetRegistryLoginResponse"),
    ("agent", "ResolveOrder"),
    ("raft", "FetchKeyResponse"),
    ("api", "CreateTokenResponse"),
    ("api", "SetNotificationTargetRequest"),
    ("api", "SetNotificationTargetResponse"),
    ("api", "CreateJoinTokenResponse"),
    ("ca", "CheckJoinRequest"),
    ("ca", "JoinRequest"),
    ("api", "SourceCredentials"),
    ("api", "CreateSourceRequest"),
    ("api", "UpdateSourceRequest"),
    ("state", "SourceVariables"),
    ("common", "JobFingerprint"),
    ("api", "CreateSourceResponse"),
    ("api", "UpdateSourceResponse"),
    ("agent", "GitRemote"),
    ("agent", "SourceDeployment"),
];

fn main() -> Result<()> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    println!("cargo:rerun-if-changed={}", root.join("quorate").display());
    let mut files = Vec::new();
    collect(&root, &mut files)?;
    files.sort();
    files.retain(|file| !file.starts_with(root.join("quorate/store")));
    let mut compiler = protox::Compiler::new([&root])?;
    compiler.include_source_info(true).include_imports(true).open_files(&files)?;
    fs::write(out.join("fields.rs"), fields::generate(&compiler.descriptor_pool())?)?;
    fs::write(out.join("shapes.rs"), shapes::generate(&compiler.descriptor_pool())?)?;
    let set = compiler.file_descriptor_set();

    tonic_prost_build::configure()
        .btree_map(".")
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .compile_well_known_types(true)
        .extern_path(".google.protobuf", "::pbjson_types")
        .extern_path(".google.protobuf.FieldMask", "crate::mask::FieldMask")
        // Every spec would otherwise reserve space for three probes and an update policy.
        .boxed(".quorate.common.v1.ContainerOptions.health")
        .boxed(".quorate.common.v1.ContainerOptions.engine")
        .boxed(".quorate.common.v1.JobOptions.update")
        .boxed(".quorate.common.v1.JobOptions.periodic")
        .boxed(".quorate.common.v1.JobOptions.backup")
        .boxed(".quorate.common.v1.JobOptions.standby")
        .boxed(".quorate.common.v1.JobOptions.image_updates")
        .boxed(".quorate.state.v1.ImageUpdateStep.update")
        .boxed(".quorate.api.v1.Job.template")
        .skip_debug(CONFIDENTIAL.iter().map(|(package, name)| format!(".quorate.{package}.v1.{name}")))
        .build_transport(false)
        .compile_fds(set.clone())?;

    // Without source info: reflection needs no comments.
    let mut bare = set;
    for file in &mut bare.file {
        file.source_code_info = None;
    }
    pbjson_build::Builder::new()
        .register_descriptors(&bare.encode_to_vec())?
        .btree_map(["."])
        .extern_path(".google.protobuf", "::pbjson_types")
        .extern_path(".google.protobuf.FieldMask", "crate::mask::FieldMask")
        .build(&PUBLIC.map(|package| format!(".{package}")))?;

    let mut packages: Vec<String> = bare.file.iter().map(|f| f.package().to_owned()).collect();
    packages.sort();
    packages.dedup();
    for package in packages.iter().filter(|package| package.starts_with("quorate.")) {
        let file = out.join(format!("{package}.rs"));
        fs::write(&file, unary::rewrite(&fs::read_to_string(&file)?)?)?;
    }
    fs::write(out.join("modules.rs"), modules(&packages)?)?;

    bare.file.retain(|f| PUBLIC.contains(&f.package()) || f.package().starts_with("google."));
    fs::write(out.join("public.fds"), bare.encode_to_vec())?;
    Ok(())
}

/// All `.proto` files below `directory`, each directory watched for changes.
fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            println!("cargo:rerun-if-changed={}", path.display());
            collect(&path, files)?;
        } else if path.extension().is_some_and(|end| end == "proto") {
            println!("cargo:rerun-if-changed={}", path.display());
            files.push(path);
        }
    }
    Ok(())
}

/// The module tree that generated code expects (`quorate::NAME::v1`), and a short name for each package.
fn modules(packages: &[String]) -> Result<String> {
    let mut tree = String::new();
    let mut names = String::new();
    for package in packages {
        let Some(name) = package.strip_circumfix("quorate.", ".v1") else {
            continue;
        };
        let include = |file: &str| format!("include!(concat!(env!(\"OUT_DIR\"), \"/{package}{file}\"));");
        let serde = if PUBLIC.contains(&package.as_str()) { include(".serde.rs") } else { String::new() };
        writeln!(tree, "pub mod {name} {{ pub mod v1 {{ {} {serde} }} }}", include(".rs"))?;
        writeln!(names, "pub use quorate::{name}::v1 as {name};")?;
    }
    for (package, name) in CONFIDENTIAL {
        writeln!(
            names,
            "impl std::fmt::Debug for {package}::{name} {{
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {{ f.write_str({name:?}) }}
            }}"
        )?;
    }
    Ok(format!("mod quorate {{\n{tree}}}\n{names}"))
}
