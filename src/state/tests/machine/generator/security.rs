//! Operations on secrets, certificates, tokens and policies.

use quorate_proto::api::{AccessToken, Alert, AuditEvent, Policy};
use quorate_state::pb::{
    self, access_operation::Kind as Access, acme_operation::Action as Acme, acme_progress::Step,
    ca_node_update::Change, ca_operation::Kind as Ca, notification_operation::Action as Notification,
    secret_operation::Action as Secret,
};

use super::{Generator, namespace};

impl Generator<'_> {
    fn key_id(&mut self) -> String {
        self.text(&["k1", "k1", "k1", "k1", "k2"])
    }

    fn policies(&mut self) -> Vec<String> {
        vec![self.text(&["reader", "custom", "custom:shop"])]
    }

    pub(super) fn secret(&mut self) -> Secret {
        let id =
            pb::SecretName { config: self.rng.chance(0.7), namespace: namespace(), name: "settings".into() };
        let value = self.text(&["one", "two", "three"]);
        let content = pb::SecretContent {
            data: value.clone().into(),
            fingerprint: value.into(),
            size: 3,
            fits_env: self.flag(),
        };
        let key_id = self.key_id();
        let write = pb::SecretWrite {
            id: Some(id.clone()),
            content: Some(content),
            key_id: key_id.clone(),
            ..Default::default()
        };
        match self.rng.below(10) {
            0..=2 => Secret::Create(write),
            3..=6 => Secret::Rotate(write),
            7 => Secret::Delete(id),
            8 => Secret::InitKeyring(pb::SecretKeyringInit {
                key_id,
                wrapped: "w".into(),
                replaces: self.text(&["", "", "k2"]),
            }),
            _ => Secret::UpdateKeyring(pb::SecretKeyringUpdate {
                key_id,
                autolock: self.one_of(&[None, Some(false), Some(true)]),
                wrapped: self.text(&["", "w2"]).into(),
                generation: self.rng.below(3),
            }),
        }
    }

    pub(super) fn ca(&mut self) -> Ca {
        let generation = self.state.authority().map_or(0, |ca| ca.generation) + self.one_of(&[0, 0, 0, 1]);
        let id = self.text(&["a", "b", "c"]);
        let name = self.text(&["n0", "n1", "n7"]);
        let expires_ms = self.one_of(&[0, u64::MAX, u64::MAX]);
        let node = pb::CaNode { name: name.clone(), id: id.clone(), manager: true, ..Default::default() };
        let user = pb::CaUser {
            id: id.clone(),
            name: "ann".into(),
            policies: self.policies(),
            created_ms: 1,
            expires_ms,
        };
        match self.rng.below(12) {
            0..=1 => {
                let authority = pb::CaAuthority { root: "root".into(), generation: 1, ..Default::default() };
                Ca::Import(pb::CaImport {
                    authority: Some(authority),
                    manager: Some(node),
                    admin: Some(user),
                })
            }
            2 => Ca::Rotate(pb::CaRotate {
                generation,
                root: "next".into(),
                grace_ms: expires_ms,
                ..Default::default()
            }),
            3 => Ca::FinishRotation(generation),
            4..=5 => Ca::CreateToken(pb::CaJoinToken {
                id: "token".into(),
                manager: self.flag(),
                node: self.text(&["", "n1"]),
                expires_ms,
                generation,
                ..Default::default()
            }),
            6 => Ca::RevokeToken("token".into()),
            7 => Ca::Join(pb::CaJoin { token_id: "token".into(), name, id, migrating: self.flag() }),
            8 => Ca::RegisterManager(node),
            9 => {
                let changes = [
                    Change::Manager(self.flag()),
                    Change::Joining(self.flag()),
                    Change::Generation(generation),
                ];
                Ca::UpdateNode(pb::CaNodeUpdate {
                    name,
                    expect: self.one_of(&[0, 0, 1]),
                    change: Some(self.one_of(&changes)),
                })
            }
            10 => Ca::AddUser(user),
            _ => Ca::Revoke(id),
        }
    }

    pub(super) fn access(&mut self) -> Access {
        let id = self.text(&["t1", "t2"]);
        let policy = self.text(&["custom", "custom", "admin"]);
        let event = AuditEvent { action: "script".into(), ..Default::default() };
        match self.rng.below(6) {
            0 => {
                let info = AccessToken {
                    id,
                    name: self.text(&["ci", "cd"]),
                    policies: self.policies(),
                    ..Default::default()
                };
                Access::CreateToken(pb::AccessTokenRecord { info: Some(info), sha256: "hash".into() })
            }
            1 => Access::RevokeToken(id),
            2 => Access::ApplyPolicy(Policy {
                name: policy,
                description: self.text(&["", "x"]),
                ..Default::default()
            }),
            3 => Access::DeletePolicy(policy),
            4 => Access::RecordAction(event),
            _ => Access::RecordRefusal(event),
        }
    }

    pub(super) fn notification(&mut self) -> Notification {
        let name = self.text(&["ops", "ops", "shop"]);
        match self.rng.below(8) {
            0..=2 => {
                Notification::Set(pb::WebhookEndpoint { name, key_id: self.key_id(), ..Default::default() })
            }
            3 => Notification::Delete(name),
            4 => {
                let through = self.one_of(&[0, 1, u64::MAX]);
                Notification::Attempt(pb::WebhookAttempt {
                    name,
                    through,
                    dropped: 1,
                    substitute: false,
                    error: self.text(&["", "down"]),
                })
            }
            _ => {
                let alert = Some(Alert { subject: name, ..Default::default() });
                let transition =
                    pb::AlertTransition { alert, occurrence: self.text(&["", "2"]), resolved: self.flag() };
                Notification::Transitions(pb::AlertTransitions { transitions: vec![transition] })
            }
        }
    }

    pub(super) fn dns(&mut self) -> pb::dns_operation::Action {
        use pb::dns_operation::Action;
        let zone = "test".to_owned();
        let host = self.text(&["a.test", "b.test"]);
        if self.state.count::<pb::DnsZone>() == 0 || self.rng.chance(0.1) {
            return match self.rng.below(8) {
                0 => Action::Forget(host),
                1 => Action::RemoveChallenge(pb::DnsChallenge { zone, host, value: "v".into() }),
                _ => Action::SetZone(pb::DnsZoneChange {
                    expected_revision: quorate_state::dns::zone_revision(self.state, &zone),
                    zone: Some(pb::DnsZone { name: zone, key_id: self.key_id(), ..Default::default() }),
                    take_over: vec![host],
                    keep_paused: false,
                }),
            };
        }
        let addresses = vec![self.text(&["192.0.2.1", "192.0.2.2"])];
        match self.rng.below(4) {
            0 => Action::DeleteZone(zone),
            1 => Action::AddChallenge(pb::DnsChallenge { zone, host, value: "v".into() }),
            _ => Action::Report(pb::DnsHost { host, zone, addresses, ttl_seconds: 30, ..Default::default() }),
        }
    }

    pub(super) fn acme(&mut self) -> Acme {
        let directory = self.text(&["https://acme.test", "https://acme.test", "https://acme.test", ""]);
        let host = self.text(&["a.test", "b.test"]);
        let key_id = self.key_id();
        match self.rng.below(7) {
            0..=1 => Acme::Configure(pb::AcmeSettings { directory, ..Default::default() }),
            2 => Acme::Register(pb::AcmeAccount { directory, key_id, ..Default::default() }),
            3 => {
                let issued = pb::AcmeIssued {
                    key_id,
                    not_before_ms: 5,
                    not_after_ms: self.one_of(&[0, u64::MAX]),
                    ..Default::default()
                };
                let steps = [
                    Step::Challenge(Default::default()),
                    Step::Issued(issued),
                    Step::Failed("script".into()),
                ];
                let step = Some(self.one_of(&steps));
                let retry_after_ms = self.one_of(&[0, 0, u64::MAX]);
                Acme::Progress(pb::AcmeProgress { host, directory, step, retry_after_ms })
            }
            4 => Acme::Forget(host),
            5 => {
                let due_ms = self.one_of(&[0, u64::MAX]);
                Acme::Reschedule(pb::AcmeReschedule { host, not_after_ms: u64::MAX, due_ms })
            }
            _ => Acme::Renew(host),
        }
    }
}
