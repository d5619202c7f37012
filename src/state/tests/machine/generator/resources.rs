//! Operations on networks, volumes, images and quotas.

use quorate_proto::{
    agent::{NodeVolume, VolumeStatus},
    common::{FloatingAddress, NetworkSettings},
};
use quorate_state::pb::{
    self, network_operation::Action as Network, quota_operation::Action as Quota,
    volume_operation::Action as Volume,
};

use super::{Generator, namespace};

impl Generator<'_> {
    pub(super) fn network(&mut self) -> Network {
        let namespace = namespace();
        let name = self.text(&["back", "back", "default"]);
        match self.rng.below(6) {
            0 => Network::Configure(NetworkSettings {
                mode: self.text(&["overlay", "overlay", "bridge", "off"]),
                node_prefix: self.one_of(&[0, 0, 28, 31]),
                ..Default::default()
            }),
            1 => Network::Create(pb::NetworkRecord { namespace, name, ..Default::default() }),
            2 => Network::Delete(pb::NetworkName { namespace, name }),
            3 => {
                let address = "198.51.100.1".to_owned();
                if self.state.floating_address(&address).is_some() {
                    Network::RemoveAddress(address)
                } else {
                    Network::AddAddress(FloatingAddress { address, router_id: 200, ..Default::default() })
                }
            }
            _ => {
                let node = self.node_id();
                Network::Announce(pb::NetworkPeer {
                    node,
                    address: format!("192.0.2.{node}"),
                    ..Default::default()
                })
            }
        }
    }

    pub(super) fn volume(&mut self) -> Volume {
        let namespace = namespace();
        let name = self.text(&["data", "logs"]);
        let image = self.text(&["app:1", "app:9"]);
        let node = self.node_name();
        match self.rng.below(7) {
            0 => Volume::Create(pb::VolumeCreate {
                image: None,
                namespace,
                name,
                options: None,
                node: self.text(&["", &node]),
            }),
            1 => Volume::Delete(pb::VolumeDelete { namespace, name, force: self.flag() }),
            2 => {
                let volume = NodeVolume {
                    id: name.clone(),
                    namespace,
                    name,
                    class: "local".into(),
                    ..Default::default()
                };
                let deleted = if self.flag() { vec![volume.clone()] } else { Vec::new() };
                let status =
                    VolumeStatus { volume: Some(volume), created: self.flag(), ..Default::default() };
                Volume::Report(pb::StorageReport {
                    node,
                    volumes: vec![status],
                    deleted,
                    ..Default::default()
                })
            }
            3 => Volume::CreateImage(pb::ImageRecord { reference: image, ..Default::default() }),
            4 => Volume::Locate(pb::VolumeLocate {
                namespace,
                location: format!("/srv/{name}"),
                node,
                ..Default::default()
            }),
            5 => Volume::Bind(pb::VolumeBind { namespace, name, node: self.text(&["", &node]) }),
            _ => Volume::DeleteImage(image),
        }
    }

    pub(super) fn quota(&mut self) -> Quota {
        match self.rng.below(3) {
            0 => {
                let limits = [(self.text(&["tasks", "jobs"]), self.rng.between(2, 20))].into();
                Quota::Set(pb::QuotaSet { namespace: namespace(), limits, remove: Vec::new() })
            }
            1 => Quota::Delete(namespace()),
            _ => Quota::Grant(self.job_id()),
        }
    }
}
