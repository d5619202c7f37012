//! The keys of `x-quorate` that the conversion reads itself. All others go to the job file's parser.

pub(crate) const KEY: &str = "x-quorate";

/// The paths that every node has, on a network file system.
pub(crate) const SHARED_PATHS: &str = "sharedPaths";
/// The paths whose content is not worth keeping.
pub(crate) const SCRATCH_PATHS: &str = "scratchPaths";
pub(crate) const ONE_MACHINE: &str = "oneMachine";
pub(crate) const DECRYPT: &str = "decrypt";
pub(crate) const HTTPS_ROUTES: &str = "httpsRoutes";
pub(crate) const MIDDLEWARES: &str = "middlewares";
pub(crate) const SERVERS_TRANSPORTS: &str = "serversTransports";

/// Where a Compose file can have `x-quorate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Project,
    Service,
    Volume,
    Secret,
}

impl Place {
    pub(crate) const ALL: [Self; 4] = [Self::Project, Self::Service, Self::Volume, Self::Secret];

    /// Its prefix in the table of keys.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Project => "",
            Self::Service => crate::keys::SERVICE,
            Self::Volume => "volumes.*.",
            Self::Secret => "secrets.*.",
        }
    }
}

/// The values that a setting takes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// Only `true` or `false`, and so no variable.
    Bool,
    /// A boolean, which may be written as text.
    Flag,
    Text,
    /// A list, or text with commas.
    Texts,
    /// A list of route rules for each name.
    Middlewares,
    /// The keys of a transport for each name.
    Transports,
    Any,
}

#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) places: &'static [Place],
    pub(crate) kind: Kind,
    pub(crate) default: Option<&'static str>,
    /// A valid value in YAML flow style.
    pub(crate) example: &'static str,
    /// One line of Markdown.
    pub(crate) meaning: &'static str,
}

pub(crate) const SETTINGS: [Setting; 7] = [
    Setting {
        name: ONE_MACHINE,
        places: &[Place::Project, Place::Service],
        kind: Kind::Bool,
        default: None,
        example: "false",
        meaning: "With `true`, the service runs on one machine with the others that need that. With `false`, it neither joins \
                  them nor draws them to its machine. If unset, the Docker socket and `network_mode: host` decide.",
    },
    Setting {
        name: ONE_MACHINE,
        places: &[Place::Volume],
        kind: Kind::Bool,
        default: None,
        example: "false",
        meaning: "Has no effect in a volume. Set it in a service.",
    },
    Setting {
        name: DECRYPT,
        places: &[Place::Project, Place::Service],
        kind: Kind::Bool,
        default: None,
        example: "false",
        meaning: "Whether the SOPS files that the service mounts from the project are decrypted. If unset they are, unless an \
                  earlier release has deployed them encrypted.",
    },
    Setting {
        name: DECRYPT,
        places: &[Place::Secret],
        kind: Kind::Flag,
        default: Some("true"),
        example: "false",
        meaning: "Decrypts a `file` that SOPS has encrypted. `false` delivers it as it is, for an application that decrypts it.",
    },
    Setting {
        name: HTTPS_ROUTES,
        places: &[Place::Project],
        kind: Kind::Bool,
        default: Some("false"),
        example: "true",
        meaning: "Serves every route that comes from Traefik's labels over HTTPS, as an entry point with TLS does.",
    },
    Setting {
        name: MIDDLEWARES,
        places: &[Place::Project],
        kind: Kind::Middlewares,
        default: None,
        example: "{auth@file: [basicAuth: staff]}",
        meaning: "The rules that stand for each Traefik middleware that the labels name. A rule has the keys of \
                  `routes[].rules`. An empty list drops the middleware.",
    },
    Setting {
        name: SERVERS_TRANSPORTS,
        places: &[Place::Project],
        kind: Kind::Transports,
        default: None,
        example: "{default: {serverName: app.internal}}",
        meaning: "How the gateway verifies a service whose labels set the scheme `https`, by the name of Traefik's transport. \
                  `default` is for services that name none. The keys of a transport are case-insensitive.",
    },
];

/// The keys of an entry of [`SERVERS_TRANSPORTS`] that become a route's `backendTls`.
pub(crate) const CONVERTED_TRANSPORT_KEYS: [Setting; 3] = [
    Setting {
        name: "rootCAs",
        places: &[Place::Project],
        kind: Kind::Texts,
        default: None,
        example: "[certs/ca.pem]",
        meaning: "The trusted certificates, each as a file of the project or as PEM text. If unset, those that the machine trusts.",
    },
    Setting {
        name: "serverName",
        places: &[Place::Project],
        kind: Kind::Text,
        default: None,
        example: "app.internal",
        meaning: "The name that the certificate must have. If unset, the route's host.",
    },
    Setting {
        name: "insecureSkipVerify",
        places: &[Place::Project],
        kind: Kind::Flag,
        default: Some("false"),
        example: "true",
        meaning: "Accepts any certificate.",
    },
];

pub(crate) const IGNORED_TRANSPORT_KEYS: [Setting; 3] = [
    ignored("disableHTTP2", "true"),
    ignored("forwardingTimeouts", "{dialTimeout: 30s}"),
    ignored("maxIdleConnsPerHost", "2"),
];

const fn ignored(name: &'static str, example: &'static str) -> Setting {
    Setting {
        name,
        places: &[Place::Project],
        kind: Kind::Any,
        default: None,
        example,
        meaning: "The gateway ignores it, with a warning.",
    }
}

/// Whether a key of the top-level `x-quorate` is about the project, and so is not copied to every job.
pub(crate) fn is_of_project(key: &str) -> bool {
    // These are job fields too, but a job gets only the paths that it mounts.
    let is_path_list = [SHARED_PATHS, SCRATCH_PATHS].contains(&key);
    is_path_list
        || SETTINGS.iter().any(|setting| setting.name == key && setting.places.contains(&Place::Project))
}
