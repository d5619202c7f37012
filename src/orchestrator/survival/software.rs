//! Recognizes the members of common software that replicates its own data, by their image, command and environment.
//!
//! Configuration files and secrets are not read. The result only ever causes a warning, so it may change between releases.

use std::collections::BTreeSet;

use quorate_model::{JobSpec, job::SERVICE_LABEL, machine::proxy::Program};

/// Settings are named in lower case with underscores. A name also matches with a prefix, as in `ETCD_INITIAL_CLUSTER`.
struct Software {
    title: &'static str,
    /// Parts of its images' names, its executables, and variables that no client has.
    names: &'static [&'static str],
    /// The settings that list members.
    peers: &'static [&'static str],
    /// The settings whose value all members share, if they have them.
    shared: &'static [&'static str],
    /// The settings with the number of members.
    sizes: &'static [&'static str],
    /// A word that an image or a command of the stack must have.
    companion: &'static str,
}

const BLANK: Software =
    Software { title: "", names: &[], peers: &[], shared: &[], sizes: &[], companion: "" };
/// Stands for the image among the settings.
const IMAGE: &str = "own_image";
/// Stands for the URLs among the arguments of `minio server`.
const URL: &str = "url_argument";

const KNOWN: &[Software] = &[
    Software {
        title: "an etcd cluster",
        names: &["etcd", "etcd_initial_cluster"],
        peers: &["initial_cluster"],
        ..BLANK
    },
    Software {
        title: "a Patroni cluster",
        names: &["patroni", "spilo", "patroni_scope"],
        shared: &["scope", IMAGE],
        ..BLANK
    },
    Software { title: "a Consul cluster", names: &["consul"], sizes: &["bootstrap_expect"], ..BLANK },
    Software {
        title: "a ZooKeeper ensemble",
        names: &["zookeeper", "zoo_servers"],
        peers: &["zoo_servers", "zookeeper_servers"],
        ..BLANK
    },
    Software {
        title: "a Kafka cluster",
        names: &["kafka"],
        peers: &["controller_quorum_voters", "controller_quorum_bootstrap_servers"],
        // Kafka Connect and the REST proxy have the same setting under other prefixes.
        shared: &["kafka_zookeeper_connect", "kafka_cfg_zookeeper_connect"],
        ..BLANK
    },
    Software {
        title: "a Galera cluster",
        names: &["galera", "mariadb", "mariadbd", "mysqld", "xtradb"],
        peers: &["wsrep_cluster_address", "galera_cluster_address", "cluster_join"],
        shared: &["wsrep_cluster_name", "galera_cluster_name"],
        ..BLANK
    },
    Software {
        title: "a MongoDB replica set",
        names: &["mongo", "mongod"],
        shared: &["replset", "replica_set_name", "replica_set_key"],
        ..BLANK
    },
    Software {
        title: "a Redis cluster",
        names: &["redis", "redis-server", "valkey", "valkey-server"],
        peers: &["redis_nodes", "valkey_nodes"],
        shared: &["cluster_enabled"],
        ..BLANK
    },
    Software {
        title: "a Redis Sentinel group",
        names: &["redis", "redis-server", "valkey", "valkey-server"],
        peers: &["replicaof", "slaveof", "master_host", "primary_host"],
        companion: "sentinel",
        ..BLANK
    },
    Software { title: "a CockroachDB cluster", names: &["cockroach"], peers: &["join"], ..BLANK },
    Software {
        title: "an Elasticsearch or OpenSearch cluster",
        names: &["elasticsearch", "opensearch"],
        peers: &["seed_hosts", "initial_master_nodes", "initial_cluster_manager_nodes", "cluster_hosts"],
        ..BLANK
    },
    Software {
        title: "a MinIO cluster",
        names: &["minio"],
        peers: &[URL, "minio_volumes", "distributed_nodes"],
        ..BLANK
    },
    Software {
        title: "a RabbitMQ cluster",
        names: &["rabbitmq", "rabbitmq-server"],
        peers: &["cluster_node_name"],
        shared: &["erlang_cookie", "erl_cookie"],
        ..BLANK
    },
    Software { title: "a NATS cluster", names: &["nats", "nats-server"], peers: &["routes"], ..BLANK },
];

/// For each job of a stack, what it is a member of.
pub(super) fn recognize(stack: &[&JobSpec]) -> Vec<Option<&'static str>> {
    let all: Vec<Instance<'_>> = stack.iter().map(|spec| Instance::of(spec)).collect();
    let mut titles = vec![None; all.len()];
    for software in KNOWN {
        let has_companion =
            software.companion.is_empty() || all.iter().any(|one| one.mentions(software.companion));
        let running: Vec<(usize, &Instance<'_>)> =
            all.iter().enumerate().filter(|(_, one)| has_companion && one.runs(software)).collect();
        for (position, one) in running.iter().copied() {
            let mut others = running.iter().filter(|(other, _)| *other != position);
            if one.has_peers(software) || others.any(|(_, other)| one.is_peer_of(other, software)) {
                titles[position].get_or_insert(software.title);
            }
        }
    }
    titles
}

/// The main container of a service.
struct Instance<'a> {
    spec: &'a JobSpec,
    image: &'a str,
    words: Vec<&'a str>,
    settings: Vec<(String, &'a str)>,
}

fn setting_name(text: &str) -> String {
    text.trim_start_matches('-').to_ascii_lowercase().replace(['-', '.'], "_")
}

/// The host in an entry such as `e1=http://e1:2380`, `1@kafka:9093` or `server.1=zoo:2888:3888`.
fn host_of(entry: &str) -> Option<&str> {
    let address = entry.rsplit(['=', '@']).next()?;
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = address.split([':', '/']).next()?.trim_matches(['[', ']', '"', '\'']);
    let is_port = host.bytes().all(|digit| digit.is_ascii_digit());
    (!is_port && !matches!(host, "localhost" | "127.0.0.1" | "0.0.0.0")).then_some(host)
}

/// The URLs after `server`, as far as that command goes. A script beside it may name the server's own address.
fn server_urls<'a>(words: &[&'a str]) -> Vec<&'a str> {
    let is_command = |position: &usize| {
        words[*position] == "server" && words[..*position].last().is_none_or(|word| word.ends_with("minio"))
    };
    let Some(position) = (0..words.len()).find(is_command) else { return Vec::new() };
    let arguments = words[position..].iter().copied().take_while(|word| !word.contains(['&', ';', '|']));
    arguments.filter(|word| word.starts_with("http")).collect()
}

impl<'a> Instance<'a> {
    fn of(spec: &'a JobSpec) -> Self {
        let main = spec.main_container().filter(|_| !spec.kind.is_batch());
        let program = main.map(|main| Program::of(spec, main)).unwrap_or_default();
        let image = program.image_name_and_tag().0;
        // A shell may get the whole command as one word.
        let words = program.words.iter().copied().flat_map(str::split_whitespace);
        let words: Vec<&str> = words.map(|word| word.trim_matches(['"', '\''])).collect();
        let mut settings = vec![(IMAGE.to_owned(), image)];
        settings.extend(program.env.iter().map(|(name, value)| (setting_name(name), *value)));
        for (position, word) in words.iter().copied().enumerate() {
            if word.starts_with('-') {
                let next = words.get(position + 1).copied().filter(|next| !next.starts_with('-'));
                let (name, value) = word.split_once('=').unwrap_or((word, next.unwrap_or_default()));
                settings.push((setting_name(name), value));
            }
        }
        settings.extend(server_urls(&words).into_iter().map(|url| (URL.to_owned(), url)));
        Self { spec, image, words, settings }
    }

    fn mentions(&self, word: &str) -> bool {
        self.image.contains(word) || self.words.iter().any(|own| own.contains(word))
    }

    fn runs(&self, software: &Software) -> bool {
        software.names.iter().any(|name| {
            self.image.split(['-', '_']).any(|part| part == *name || part.strip_suffix("db") == Some(*name))
                || self.words.iter().any(|word| word.rsplit('/').next() == Some(*name))
                || self.settings.iter().any(|(setting, _)| setting.contains('_') && setting == name)
        })
    }

    /// The values of the setting `name`, unless they turn it off.
    fn values(&self, name: &str) -> Vec<&'a str> {
        let is_named = |setting: &str| {
            setting.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('_'))
        };
        let values = self.settings.iter().filter(|(setting, _)| is_named(setting)).map(|(_, value)| *value);
        values.filter(|value| !matches!(*value, "" | "0" | "no" | "off" | "false")).collect()
    }

    /// The hosts of each setting that lists members. Two settings may have different names for one member.
    fn host_lists(&self, software: &Software) -> Vec<BTreeSet<&'a str>> {
        let hosts = |name: &&str| {
            let entries = self.values(name).into_iter().flat_map(|list| list.split([',', ';', ' ', '\n']));
            entries.filter_map(host_of).collect::<BTreeSet<_>>()
        };
        software.peers.iter().map(hosts).filter(|hosts| !hosts.is_empty()).collect()
    }

    /// Whether its own settings and replicas show that it is not alone.
    fn has_peers(&self, software: &Software) -> bool {
        let lists = self.host_lists(software);
        // MinIO writes `minio{1...4}`.
        let lists_several =
            lists.iter().any(|hosts| hosts.len() > 1 || hosts.iter().any(|host| host.contains("...")));
        let mut sizes = software.sizes.iter().flat_map(|name| self.values(name));
        let expects_several = sizes.any(|size| size.parse::<u32>().is_ok_and(|size| size > 1));
        let can_join = !lists.is_empty() || software.shared.iter().any(|name| !self.values(name).is_empty());
        lists_several || expects_several || (can_join && self.spec.kind.width() > 1)
    }

    fn is_peer_of(&self, other: &Self, software: &Software) -> bool {
        let pairs = software.shared.iter().map(|name| (self.values(name), other.values(name)));
        let common: Vec<_> = pairs.filter(|(own, theirs)| !own.is_empty() && !theirs.is_empty()).collect();
        let agrees = !common.is_empty()
            && common.iter().all(|(own, theirs)| own.iter().any(|value| theirs.contains(value)));
        agrees || self.lists(other, software) || other.lists(self, software)
    }

    fn lists(&self, other: &Self, software: &Software) -> bool {
        let service = other.spec.labels.get(SERVICE_LABEL).map(String::as_str);
        let hostname = other.spec.main_container().map(|main| main.options.hostname.as_str());
        let aliases = other.spec.task_options.networks.iter().flat_map(|network| &network.aliases);
        let names = [Some(other.spec.name.as_str()), service, hostname].into_iter().flatten();
        let lists = self.host_lists(software);
        names.chain(aliases.map(String::as_str)).any(|name| lists.iter().any(|hosts| hosts.contains(name)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::JobKind;
    use quorate_state::lab;

    use super::*;

    /// Each service is `IMAGE | COMMAND | VARIABLES`, and they are named `a`, `b` and `c`. Returns the names of the members.
    fn members(replicas: u32, services: &[&str]) -> String {
        let spec = |(name, text): (&str, &&str)| {
            let mut parts = text.split('|').map(str::trim);
            let mut spec = lab::spec(name, JobKind::Service { replicas }).unwrap();
            let main = spec.containers.values_mut().next().unwrap();
            main.image = parts.next().map(str::to_owned);
            main.args = Vec::from_iter(parts.next().map(str::to_owned));
            let variables = parts.filter_map(|variable| variable.split_once('='));
            main.env = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            spec
        };
        let specs: Vec<JobSpec> = ["a", "b", "c"].into_iter().zip(services).map(spec).collect();
        let titles = recognize(&Vec::from_iter(&specs));
        specs
            .iter()
            .zip(titles)
            .filter(|(_, title)| title.is_some())
            .map(|(spec, _)| spec.name.as_str())
            .collect()
    }

    #[test]
    fn members_are_recognized() {
        let table: &[(&[&str], &str)] = &[
            (&["busybox | /usr/bin/etcd --initial-cluster a=http://a:2380,b=http://b:2380"], "a"),
            (&["own | | ETCD_INITIAL_CLUSTER=a=http://a:2380,b=http://b:2380", "app"], "a"),
            (&["ghcr.io/zalando/spilo-16:3", "ghcr.io/zalando/spilo-16:3", "haproxy"], "ab"),
            (&["hashicorp/consul | agent -server -bootstrap-expect=3"], "a"),
            (&["zookeeper | | ZOO_SERVERS=server.1=a:2888:3888;2181 server.2=b:2888:3888;2181"], "a"),
            (&["apache/kafka | | KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093,2@b:9093"], "a"),
            (&["confluentinc/cp-kafka | | KAFKA_ZOOKEEPER_CONNECT=z:2181"; 2], "ab"),
            (&["mariadb | --wsrep-new-cluster", "mariadb | --wsrep_cluster_address=gcomm://a"], "ab"),
            (&["mongo:7 | --replSet rs0", "mongo:7 | --replSet rs0", "mongo:7"], "ab"),
            (&["redis | redis-server --cluster-enabled yes"; 3], "abc"),
            (&["redis", "redis | --replicaof a 6379", "redis | redis-sentinel /s.conf"], "ab"),
            (&["cockroachdb/cockroach | start --join=a,b,c"], "a"),
            (
                &["elasticsearch:8 | | discovery.seed_hosts=b", "elasticsearch:8 | | discovery.seed_hosts=a"],
                "ab",
            ),
            (&["minio/minio | server http://minio{1...4}/data"], "a"),
            (&["own | /usr/bin/minio server --address :9000 http://a/data http://b/data"], "a"),
            (&["percona/percona-xtradb-cluster", "percona/percona-xtradb-cluster | | CLUSTER_JOIN=a"], "ab"),
            (&["bitnami/kafka | | KAFKA_CFG_ZOOKEEPER_CONNECT=z:2181"; 2], "ab"),
            (
                &["zookeeper | | ZOO_SERVERS=server.1=0.0.0.0:2888:3888 server.2=b:2888:3888", "zookeeper"],
                "ab",
            ),
            (&["rabbitmq:4 | | RABBITMQ_ERLANG_COOKIE=x"; 2], "ab"),
            (&["nats | -js", "nats | -js --routes nats://user:secret@a:6222"], "ab"),
        ];
        for (services, expected) in table {
            assert_eq!(members(1, services), *expected, "{services:?}");
        }
        assert_eq!(members(3, &["mongo | mongod --replSet rs0"]), "a");
    }

    #[test]
    fn single_instances_and_clients_are_no_members() {
        let table: &[&[&str]] = &[
            &["etcd | --initial-cluster a=http://a:2380", "etcd | --initial-cluster b=http://b:2380"],
            &["patroni | | PATRONI_SCOPE=one", "app | | ETCD_HOSTS=x,y | REDIS_NODES=x y"],
            &["consul | agent -server -bootstrap-expect 1", "consul | agent -retry-join a"],
            &[
                "zookeeper | | ZOO_SERVERS=server.1=a:2888:3888;2181",
                "cp-kafka | | KAFKA_ZOOKEEPER_CONNECT=a:2181",
            ],
            &["apache/kafka | | KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9093", "kafka-ui"],
            &["mongo | --replSet one", "mongo | --replSet other", "mongo-express"],
            &["redis", "redis | --replicaof a 6379"],
            &["redis | --cluster-enabled no"; 2],
            &["elasticsearch | | discovery.type=single-node | cluster.initial_master_nodes=a"],
            &["minio/minio | server /data --console-address :9001", "minio/mc | alias set own http://a:9000"],
            &["rabbitmq | | RABBITMQ_ERLANG_COOKIE=x", "rabbitmq"],
            &[
                "confluentinc/cp-kafka | | KAFKA_ZOOKEEPER_CONNECT=z:2181",
                "confluentinc/cp-kafka-rest | | KAFKA_REST_ZOOKEEPER_CONNECT=z:2181",
                "confluentinc/cp-kafka-connect | | CONNECT_ZOOKEEPER_CONNECT=z:2181",
            ],
            &["zookeeper | | ZOO_SERVERS=server.1=a:2888:3888;0.0.0.0:2181"],
            &["elasticsearch | | discovery.seed_hosts=a | cluster.initial_master_nodes=node-1"],
            &["spilo-16 | | SCOPE=one", "spilo-16 | | SCOPE=other"],
            &["minio/minio | server /data", "minio/mc | echo no server yet; mc alias set own http://a:9000"],
            &["minio/minio | minio server /data & mc alias set own http://a:9000 && curl http://b/ready"],
        ];
        for services in table {
            assert_eq!(members(1, services), "", "{services:?}");
        }
        assert_eq!(members(3, &["redis"]), "");
    }
}
