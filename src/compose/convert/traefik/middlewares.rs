//! Turns the middlewares of a router into rules.

use quorate_model::{
    network::{AuthTarget, MAX_RULES, htpasswd, rule_problem},
    options::RouteRule,
    secret::DataKind,
};
use serde_json::{Value as Json, json};

use super::{
    Scope, headers,
    labels::{Remark, flag, job_value, list, local_name, number, only, remark},
    rule::Match,
};
use crate::{Data, names, settings::MIDDLEWARES, tree::Node};

/// Of one router, with those in chains. This also ends a chain that contains itself.
const MAX_MIDDLEWARES: usize = 64;
/// A group that no pattern has stands for nothing. A rule's replacement cannot be empty.
const NOTHING: &str = "${nothing}";

/// What the middlewares of a router come to.
#[derive(Clone, Default)]
pub(super) struct Steps {
    /// As in a job file.
    pub(super) rules: Vec<Node>,
    /// Whether a rule may restrict who gets through.
    pub(super) protects: bool,
    /// The rule that redirects HTTP to HTTPS, for a route that has no TLS to do so.
    pub(super) to_https: Option<Node>,
    /// The users of basic authentication.
    pub(super) secrets: Vec<Data>,
    pub(super) warnings: Vec<Remark>,
}

impl Steps {
    pub(super) fn of_router(scope: &Scope<'_>, names: &Node, has_tls: bool) -> Result<Self, Remark> {
        let mut converter = Converter { scope, has_tls, count: 0, steps: Self::default() };
        converter.chain(names)?;
        // Two more may be added.
        if converter.steps.rules.len() + 2 > MAX_RULES {
            return Err(remark(names, format!("its middlewares come to more than {} rules", MAX_RULES - 2)));
        }
        Ok(converter.steps)
    }

    /// The protections of Traefik 1.
    pub(super) fn of_frontend(scope: &Scope<'_>, frontend: &Node) -> Result<Self, Remark> {
        let mut converter = Converter { scope, has_tls: false, count: 0, steps: Self::default() };
        if let Some(allowed) = frontend.entry("whitelist") {
            converter.allow(allowed)?;
        }
        if let Some(auth) = frontend.entry("auth") {
            only(auth, &["basic"])?;
            let mut basic = auth.at("basic").clone();
            if !basic.is_map() {
                basic.set("users", auth.at("basic").clone());
            }
            converter.basic_auth(&basic, &format!("{}-frontend", scope.name))?;
        }
        Ok(converter.steps)
    }

    /// Removes the rules if all that they do is to strip the route's own path, and returns whether it did.
    pub(super) fn take_plain_strip(&mut self, matches: &[Match]) -> bool {
        let strips = |rule: &Node, path: &str| {
            rule.at("stripPrefix").items().iter().any(|prefix| prefix.text().trim_end_matches('/') == path)
        };
        let strips_all = |rule: &Node| matches.iter().all(|one| strips(rule, &one.path));
        let is_plain = !self.rules.is_empty() && self.rules.iter().all(strips_all);
        if is_plain {
            self.rules.clear();
        }
        is_plain
    }

    /// Whether a rule may keep a request from its path, which is also a way to block one.
    pub(super) fn may_divert(&self) -> bool {
        let diverts =
            |rule: &Node| ["redirect", "rewrite", "respond"].iter().any(|kind| rule.entry(kind).is_some());
        self.rules.iter().any(diverts)
    }

    pub(super) fn redirect_to_https(&mut self) {
        self.rules.splice(..0, self.to_https.clone());
    }

    pub(super) fn respond(&mut self, at: &Node, status: u16) {
        self.rules.push(job_value(at, &json!({"respond": status})));
    }
}

pub(super) struct Converter<'a> {
    scope: &'a Scope<'a>,
    pub(super) has_tls: bool,
    count: usize,
    steps: Steps,
}

impl Converter<'_> {
    /// A malformed rule withholds the service's routes, and leaves the rest of the project deployable.
    pub(super) fn add(&mut self, at: &Node, rule: &Json) -> Result<(), Remark> {
        let parsed: RouteRule =
            serde_json::from_value(rule.clone()).map_err(|error| remark(at, error.to_string()))?;
        if let Some(why) = rule_problem(&parsed) {
            return Err(remark(at, why));
        }
        self.steps.rules.push(job_value(at, rule));
        Ok(())
    }

    pub(super) fn warn(&mut self, at: &Node, text: impl Into<String>) {
        self.steps.warnings.push(remark(at, text));
    }

    /// Warns of those of the settings that are present.
    pub(super) fn ignore(&mut self, settings: &Node, keys: &[&str]) {
        for at in keys.iter().filter_map(|key| settings.get(key)) {
            self.warn(at, "the gateway ignores this setting");
        }
    }

    pub(super) fn note_https_redirect(&mut self, at: &Node, permanent: bool) {
        let port = at.at("port").text().parse::<u16>().ok().filter(|port| *port != 443);
        let to = format!("https://${{1}}{}/", port.map(|port| format!(":{port}")).unwrap_or_default());
        let rule =
            json!({"redirect": {"match": "^http://([^/:]+)(:[0-9]+)?/", "to": to, "permanent": permanent}});
        self.steps.to_https = Some(job_value(at, &rule));
    }

    fn chain(&mut self, names: &Node) -> Result<(), Remark> {
        only(names, &[])?;
        for name in list(names) {
            self.count += 1;
            if self.count > MAX_MIDDLEWARES {
                return Err(remark(
                    names,
                    format!("it has more than {MAX_MIDDLEWARES} middlewares, or a cycle"),
                ));
            }
            self.named(names, name)?;
        }
        Ok(())
    }

    fn named(&mut self, at: &Node, reference: &str) -> Result<(), Remark> {
        let scope = self.scope;
        let name = local_name(reference);
        let refuse =
            |why: &str| remark(at, format!("the gateway cannot apply the middleware {reference}: {why}"));
        let substitute = scope.substitutes.entries().find(|(key, _)| local_name(key) == name);
        if let Some((_, rules)) = substitute {
            self.steps.protects |= !rules.is_empty();
            self.steps.rules.extend_from_slice(rules.items());
            return Ok(());
        }
        let own = scope.labels.at("http.middlewares").entry(&name);
        let (owner, definition) = match (own, scope.definitions.middleware(&name)) {
            (Some(own), _) => (scope.name, own),
            (None, Some(shared)) if shared.is_ambiguous => {
                return Err(refuse("services define it differently"));
            }
            (None, Some(shared)) => (shared.owner.as_str(), &shared.settings),
            (None, None) => {
                let remedy = format!("list its rules under x-quorate.{MIDDLEWARES} at the top level");
                return Err(refuse(&format!("no label of this project defines it; {remedy}")));
            }
        };
        let [(kind, settings)] = definition.entries().collect::<Vec<_>>()[..] else {
            return Err(refuse("it must be of exactly one type"));
        };
        match kind {
            "redirectscheme" if settings.at("scheme").text() == "https" => {
                self.note_https_redirect(settings, flag(settings.at("permanent")));
                Ok(())
            }
            "stripprefix" => self.add(settings, &json!({"stripPrefix": list(settings.at("prefixes"))})),
            "chain" => only(settings, &["middlewares"]).and_then(|()| self.chain(settings.at("middlewares"))),
            "ipallowlist" | "ipwhitelist" => self.allow(settings),
            "basicauth" => self.basic_auth(settings, &format!("{owner}-{name}")),
            "forwardauth" => self.forward_auth(settings),
            "headers" => headers::convert(self, settings),
            "redirectregex" => self.replace("redirect", settings),
            "replacepathregex" => self.replace("rewrite", settings),
            "replacepath" => self.add(settings, &json!({"rewrite": {"to": settings.at("path").text()}})),
            "addprefix" => self.add(settings, &json!({"addPrefix": settings.at("prefix").text()})),
            "stripprefixregex" => self.strip_by_pattern(settings),
            "ratelimit" => self.rate_limit(settings),
            "buffering" => self.buffering(settings),
            "compress" => self.compress(settings),
            "retry" => {
                self.warn(settings, "the gateway retries by itself, and ignores these settings");
                Ok(())
            }
            _ => Err(refuse(&format!("it has no counterpart of this {kind}"))),
        }
    }

    fn allow(&mut self, settings: &Node) -> Result<(), Remark> {
        if let Some(strategy) = settings.get("ipstrategy") {
            let why = "the gateway finds the client's address by the agents' network.trusted_proxies; set that, and \
                       remove ipStrategy";
            return Err(remark(strategy, why));
        }
        only(settings, &["sourcerange"])?;
        self.steps.protects = true;
        self.add(settings, &json!({"allow": list(settings.at("sourcerange"))}))
    }

    /// The users become a secret, whose name follows from the `key`.
    fn basic_auth(&mut self, settings: &Node, key: &str) -> Result<(), Remark> {
        if let Some(file) = settings.get("usersfile") {
            let why = format!(
                "the gateway cannot read Traefik's files; put the users in a secret, and name it under \
                 x-quorate.{MIDDLEWARES}"
            );
            return Err(remark(file, why));
        }
        only(settings, &["users", "realm", "removeheader", "headerfield"])?;
        let users = list(settings.at("users")).join("\n");
        if let Err(why) = htpasswd::parse(users.as_bytes()) {
            return Err(remark(settings, format!("in the list of users, {why}, and write each $ as $$")));
        }
        let secret = names::of_path(&format!("{}-{key}-users", self.scope.stack)).to_string();
        let rule = json!({"basicAuth": {
            "secret": secret,
            "realm": settings.get("realm").map_or("traefik", Node::text),
            "userHeader": settings.at("headerfield").text(),
            "removeHeader": flag(settings.at("removeheader")),
        }});
        self.steps.protects = true;
        self.steps.secrets.push(Data {
            kind: DataKind::Secret,
            name: secret,
            content: Some(users.into_bytes()),
            external: false,
            labels: [].into(),
            origin: settings.origin.clone(),
        });
        self.add(settings, &rule)
    }

    fn forward_auth(&mut self, settings: &Node) -> Result<(), Remark> {
        let converted = [
            "address",
            "authrequestheaders",
            "authresponseheaders",
            "authresponseheadersregex",
            "addauthcookiestoresponse",
        ];
        // The gateway always describes the request itself, keeps `Location`, and streams the response.
        let needless =
            ["trustforwardheader", "preservelocationheader", "maxresponsebodysize", "headerfield", "tls"];
        only(settings, &[converted, needless].concat())?;
        let address = settings.at("address");
        let rule = json!({"forwardAuth": {
            "url": address.text().trim(),
            "requestHeaders": list(settings.at("authrequestheaders")),
            "responseHeaders": list(settings.at("authresponseheaders")),
            "responseHeadersMatch": settings.at("authresponseheadersregex").text(),
            "responseCookies": list(settings.at("addauthcookiestoresponse")),
        }});
        let name = AuthTarget::parse(address.text()).map(|target| target.name);
        if let Some(name) = name.filter(|name| !self.scope.definitions.has_service(name)) {
            let condition = "a job of this namespace has that name, or that alias in a shared network";
            self.warn(
                address,
                format!("{name} is not a service of this project: requests get 503 unless {condition}"),
            );
        }
        self.steps.protects = true;
        self.add(settings, &rule)
    }

    /// `kind` is `redirect` or `rewrite`.
    fn replace(&mut self, kind: &str, settings: &Node) -> Result<(), Remark> {
        only(settings, &["regex", "replacement", "permanent"])?;
        let pattern = settings.get("regex").ok_or_else(|| remark(settings, "its regex is missing"))?;
        let to = settings.get("replacement").map_or(NOTHING, |text| text.text().trim());
        let mut fields = json!({"match": pattern.text().trim(), "to": to});
        if kind == "redirect" {
            fields["permanent"] = flag(settings.at("permanent")).into();
        }
        self.add(settings, &json!({kind: fields}))
    }

    fn strip_by_pattern(&mut self, settings: &Node) -> Result<(), Remark> {
        only(settings, &["regex"])?;
        self.warn(settings, "the task gets the whole path as X-Replaced-Path, and no X-Forwarded-Prefix");
        let pattern = format!("^(?:{})", list(settings.at("regex")).join("|"));
        self.add(settings, &json!({"rewrite": {"match": pattern, "to": NOTHING}}))
    }

    fn rate_limit(&mut self, settings: &Node) -> Result<(), Remark> {
        only(settings, &["average", "period", "burst", "sourcecriterion"])?;
        let source = settings.at("sourcecriterion");
        only(source, &["requestheadername", "requesthost", "ipstrategy"])?;
        self.ignore(source, &["ipstrategy"]);
        let requests = number(settings.at("average"))?;
        if requests == 0 {
            return Ok(());
        }
        let period = settings.at("period").text().trim();
        let unit = if period.parse::<u64>().is_ok() { "s" } else { "" };
        let header =
            if flag(source.at("requesthost")) { "Host" } else { source.at("requestheadername").text() };
        let rule = json!({"rateLimit": {
            "requests": requests,
            "period": format!("{period}{unit}"),
            "burst": number(settings.at("burst"))?.max(1),
            "header": header,
        }});
        self.add(settings, &rule)
    }

    fn buffering(&mut self, settings: &Node) -> Result<(), Remark> {
        let ignored =
            ["memrequestbodybytes", "memresponsebodybytes", "maxresponsebodybytes", "retryexpression"];
        only(settings, &[&ignored[..], &["maxrequestbodybytes"]].concat())?;
        self.ignore(settings, &ignored);
        match number(settings.at("maxrequestbodybytes"))? {
            ..=0 => Ok(()),
            bytes => self.add(settings, &json!({"maxBody": bytes})),
        }
    }

    fn compress(&mut self, settings: &Node) -> Result<(), Remark> {
        if settings.text().eq_ignore_ascii_case("false") {
            return Ok(());
        }
        let keys: Vec<&str> = settings.entries().map(|(key, _)| key).collect();
        self.ignore(settings, &keys);
        self.add(settings, &json!({"compress": true}))
    }
}
