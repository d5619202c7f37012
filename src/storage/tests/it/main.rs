//! Storage tests: the same rules on both backends, faults on the memory disk,
//! kills and damage on sled.

#[cfg(test)]
mod directory;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod kill;
#[cfg(test)]
mod log;
#[cfg(test)]
mod offline;
#[cfg(test)]
mod place;
#[cfg(test)]
mod snapshots;
