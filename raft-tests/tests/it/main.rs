//! In-process clusters under faults.

#[cfg(test)]
mod addresses;
#[cfg(test)]
mod blocked_ports;
#[cfg(test)]
mod calls;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod delayed_responses;
#[cfg(test)]
mod digests;
#[cfg(test)]
mod election;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod idle;
#[cfg(test)]
mod join;
#[cfg(test)]
mod members;
#[cfg(test)]
mod narrow;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod read;
#[cfg(test)]
mod recovery;
#[cfg(test)]
mod replication;
#[cfg(test)]
mod rollback;
#[cfg(test)]
mod slow;
#[cfg(test)]
mod versions;
