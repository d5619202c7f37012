//! Estimates of the memory that a decoded message takes.

use prost::Message as _;
use quorate_proto::{
    api::{JobSpec, PlanOutageRequest},
    footprint::method,
};

#[test]
fn empty_list_entries_count_with_their_size_in_memory() {
    let shape = method("/quorate.api.v1.SchedulingService/PlanOutage").unwrap().request();
    let request = PlanOutageRequest { specs: vec![JobSpec::default(); 1000], ..Default::default() };
    let encoded = request.encode_to_vec();
    let decoded = PlanOutageRequest::decode(&encoded[..]).unwrap();
    let real = decoded.specs.capacity() * size_of::<JobSpec>();
    assert!((real..3 * real).contains(&shape.of_protobuf(&encoded)));
    // An unknown group before the entries must not hide them.
    let behind_a_group = [&[0xfb, 0x07, 0xfc, 0x07], &encoded[..]].concat();
    assert!(PlanOutageRequest::decode(&behind_a_group[..]).is_ok());
    assert!(shape.of_protobuf(&behind_a_group) >= real);
    // Nor must a fault that the decoder finds last.
    assert!(shape.of_protobuf(&[&encoded[..], &[0x0a, 0x7f]].concat()) >= real);
}
