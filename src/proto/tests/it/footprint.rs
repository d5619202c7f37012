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

#[test]
fn a_field_counts_the_same_however_its_key_is_padded() {
    let shape = method("/quorate.api.v1.SchedulingService/PlanOutage").unwrap().request();
    // An unknown field with a padded value, so that both messages have the same length.
    let filler = [0x78, 0];
    let longer_filler = [0x78, 0x80, 0];
    for key in 0..0x80_u8 {
        for value in [&[0][..], &[2, 0x0a, 0], &[3, 0], &[0x80, 0], &[0x7f]] {
            let plain = [&longer_filler[..], &[key], value].concat();
            let padded = [&filler[..], &[key | 0x80, 0], value].concat();
            assert_eq!(shape.of_protobuf(&plain), shape.of_protobuf(&padded), "{plain:x?}");
        }
    }
}
