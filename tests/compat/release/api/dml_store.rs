// Generated from the rustdoc JSON of dml-store 0.1.0. Frozen: see tests/compat/README.md.

use super::*;

const _: () = { use dml_store::{Batch, BlobInfo, Disk, DiskFile, DiskStore, Entry, FORMAT, LocalDisk, MemoryStore, Room, Store, StoreError, conformance, sim}; };
const _: () = { use dml_store::conformance::{Opener, conformance}; };
const _: () = { use dml_store::sim::{SimDisk}; };
fn f377(x: &dml_store::Batch) { let _: &[(dml_core::Digest, Option<Vec<u8>>)] = x; }

fn f378() -> dml_store::BlobInfo { dml_store::BlobInfo { digest: v::<dml_core::Digest>(), bytes: v::<u64>(), age: v::<Duration>() } }
fn f379() where dml_store::BlobInfo: Clone + Debug + Eq + Send + Sync {}

fn f380<This: dml_store::Disk>(a: &This, b: &str) { let _: std::path::PathBuf = <This as dml_store::Disk>::place(a, b); }
fn f381<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Vec<u8>> = <This as dml_store::Disk>::read(a, b); }
fn f382<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Arc<dyn dml_store::DiskFile>> = <This as dml_store::Disk>::open(a, b); }
fn f383<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Arc<dyn dml_store::DiskFile>> = <This as dml_store::Disk>::create(a, b); }
fn f384<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Option<dml_store::Entry>> = <This as dml_store::Disk>::entry(a, b); }
fn f385<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Vec<dml_store::Entry>> = <This as dml_store::Disk>::list(a, b); }
fn f386<This: dml_store::Disk>(a: &This, b: &str, c: &str) { let _: std::io::Result<()> = <This as dml_store::Disk>::rename(a, b, c); }
fn f387<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<()> = <This as dml_store::Disk>::remove(a, b); }
fn f388<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<()> = <This as dml_store::Disk>::touch(a, b); }
fn f389<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<()> = <This as dml_store::Disk>::create_dir(a, b); }
fn f390<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<()> = <This as dml_store::Disk>::sync_dir(a, b); }
fn f391<This: dml_store::Disk>(a: &This) { let _: std::io::Result<Option<dml_store::Room>> = <This as dml_store::Disk>::room(a); }
fn f392<This: dml_store::Disk>(a: &This, b: &str) { let _: std::io::Result<Option<Box<dyn std::any::Any + Send + Sync>>> = <This as dml_store::Disk>::lock(a, b); }
fn f393(_: &dyn dml_store::Disk) {}
struct RequiredDisk;
impl dml_store::Disk for RequiredDisk {
    fn place(&self, _: &str) -> std::path::PathBuf { v() }
    fn read(&self, _: &str) -> std::io::Result<Vec<u8>> { v() }
    fn open(&self, _: &str) -> std::io::Result<Arc<dyn dml_store::DiskFile>> { v() }
    fn create(&self, _: &str) -> std::io::Result<Arc<dyn dml_store::DiskFile>> { v() }
    fn entry(&self, _: &str) -> std::io::Result<Option<dml_store::Entry>> { v() }
    fn list(&self, _: &str) -> std::io::Result<Vec<dml_store::Entry>> { v() }
    fn rename(&self, _: &str, _: &str) -> std::io::Result<()> { v() }
    fn remove(&self, _: &str) -> std::io::Result<()> { v() }
    fn touch(&self, _: &str) -> std::io::Result<()> { v() }
    fn create_dir(&self, _: &str) -> std::io::Result<()> { v() }
    fn sync_dir(&self, _: &str) -> std::io::Result<()> { v() }
    fn room(&self) -> std::io::Result<Option<dml_store::Room>> { v() }
    fn lock(&self, _: &str) -> std::io::Result<Option<Box<dyn std::any::Any + Send + Sync>>> { v() }
}

fn f394<This: dml_store::DiskFile>(a: &This) { let _: std::io::Result<u64> = <This as dml_store::DiskFile>::length(a); }
fn f395<This: dml_store::DiskFile>(a: &This, b: u64, c: &mut [u8]) { let _: std::io::Result<()> = <This as dml_store::DiskFile>::read_at(a, b, c); }
fn f396<This: dml_store::DiskFile>(a: &This, b: u64, c: &[u8]) { let _: std::io::Result<()> = <This as dml_store::DiskFile>::write_at(a, b, c); }
fn f397<This: dml_store::DiskFile>(a: &This, b: u64) { let _: std::io::Result<()> = <This as dml_store::DiskFile>::set_length(a, b); }
fn f398<This: dml_store::DiskFile>(a: &This) { let _: std::io::Result<()> = <This as dml_store::DiskFile>::sync(a); }
fn f399(_: &dyn dml_store::DiskFile) {}
#[derive(Debug, Serialize, Deserialize)] struct RequiredDiskFile;
impl dml_store::DiskFile for RequiredDiskFile {
    fn length(&self) -> std::io::Result<u64> { v() }
    fn read_at(&self, _: u64, _: &mut [u8]) -> std::io::Result<()> { v() }
    fn write_at(&self, _: u64, _: &[u8]) -> std::io::Result<()> { v() }
    fn set_length(&self, _: u64) -> std::io::Result<()> { v() }
    fn sync(&self) -> std::io::Result<()> { v() }
}

fn f400(a: impl AsRef<std::path::Path>) { let _: Result<dml_store::DiskStore, dml_store::StoreError> = dml_store::DiskStore::open(a); }
fn f401(a: impl dml_store::Disk) { let _: Result<dml_store::DiskStore, dml_store::StoreError> = dml_store::DiskStore::on(a); }
fn f402(a: &dml_store::DiskStore) { let _: &std::path::Path = dml_store::DiskStore::path(a); }
fn f403() where dml_store::DiskStore: Send + Sync + dml_store::Store {}

fn f404() -> dml_store::Entry { dml_store::Entry { name: v::<String>(), is_dir: v::<bool>(), bytes: v::<u64>(), age: v::<Duration>() } }
fn f405() where dml_store::Entry: Clone + Debug + Eq + Send + Sync {}
const _: u32 = dml_store::FORMAT;

fn f406(a: impl Into<std::path::PathBuf>) { let _: std::io::Result<dml_store::LocalDisk> = dml_store::LocalDisk::open(a); }
fn f407() where dml_store::LocalDisk: Clone + Debug + Send + Sync + dml_store::Disk {}

fn f408() { let _: dml_store::MemoryStore = dml_store::MemoryStore::new(); }
fn f409() where dml_store::MemoryStore: Debug + Default + Send + Sync + dml_store::Store {}

fn f410() -> dml_store::Room { dml_store::Room { free: v::<u64>(), total: v::<u64>() } }
fn f411() where dml_store::Room: Copy + Debug + Eq + Send + Sync {}

fn f412<This: dml_store::Store>(a: &This) { let _: Result<Vec<(dml_core::Digest, Vec<u8>)>, dml_store::StoreError> = <This as dml_store::Store>::records(a); }
fn f413<This: dml_store::Store>(a: &This, b: &dml_store::Batch) { let _: Result<(), dml_store::StoreError> = <This as dml_store::Store>::commit(a, b); }
fn f414<This: dml_store::Store>(a: &This, b: dml_core::Digest, c: &[u8]) { let _: Result<(), dml_store::StoreError> = <This as dml_store::Store>::put_blob(a, b, c); }
fn f415<This: dml_store::Store>(a: &This, b: dml_core::Digest) { let _: Result<Option<Vec<u8>>, dml_store::StoreError> = <This as dml_store::Store>::blob(a, b); }
fn f416<This: dml_store::Store>(a: &This, b: dml_core::Digest) { let _: Result<bool, dml_store::StoreError> = <This as dml_store::Store>::touch_blob(a, b); }
fn f417<This: dml_store::Store>(a: &This) { let _: Result<Vec<dml_store::BlobInfo>, dml_store::StoreError> = <This as dml_store::Store>::blobs(a); }
fn f418<This: dml_store::Store>(a: &This, b: dml_core::Digest, c: Duration) { let _: Result<bool, dml_store::StoreError> = <This as dml_store::Store>::remove_blob(a, b, c); }
fn f419<This: dml_store::Store>(a: &This) { let _: Result<Option<dml_store::Room>, dml_store::StoreError> = <This as dml_store::Store>::room(a); }
fn f420<This: dml_store::Store>(a: &This, b: &str) { let _: Result<Option<Vec<u8>>, dml_store::StoreError> = <This as dml_store::Store>::setting(a, b); }
fn f421<This: dml_store::Store>(a: &This, b: &str, c: &[u8]) { let _: Result<(), dml_store::StoreError> = <This as dml_store::Store>::set_setting(a, b, c); }
fn f422(_: &dyn dml_store::Store) {}
struct RequiredStore;
impl dml_store::Store for RequiredStore {
    fn records(&self) -> Result<Vec<(dml_core::Digest, Vec<u8>)>, dml_store::StoreError> { v() }
    fn commit(&self, _: &dml_store::Batch) -> Result<(), dml_store::StoreError> { v() }
    fn put_blob(&self, _: dml_core::Digest, _: &[u8]) -> Result<(), dml_store::StoreError> { v() }
    fn blob(&self, _: dml_core::Digest) -> Result<Option<Vec<u8>>, dml_store::StoreError> { v() }
    fn touch_blob(&self, _: dml_core::Digest) -> Result<bool, dml_store::StoreError> { v() }
    fn blobs(&self) -> Result<Vec<dml_store::BlobInfo>, dml_store::StoreError> { v() }
    fn remove_blob(&self, _: dml_core::Digest, _: Duration) -> Result<bool, dml_store::StoreError> { v() }
    fn room(&self) -> Result<Option<dml_store::Room>, dml_store::StoreError> { v() }
    fn setting(&self, _: &str) -> Result<Option<Vec<u8>>, dml_store::StoreError> { v() }
    fn set_setting(&self, _: &str, _: &[u8]) -> Result<(), dml_store::StoreError> { v() }
}

fn f423(x: dml_store::StoreError) {
    type E = dml_store::StoreError;
    let _: [dml_store::StoreError; _] = [E::InUse { path: v::<std::path::PathBuf>() }, E::NotOurs { path: v::<std::path::PathBuf>() }, E::Newer { path: v::<std::path::PathBuf>(), found: v::<u32>(), known: v::<u32>() }, E::Corrupt { path: v::<std::path::PathBuf>(), what: v::<String>(), mend: v::<&'static str>() }, E::Full { path: v::<std::path::PathBuf>() }, E::ReadOnly { path: v::<std::path::PathBuf>(), source: v::<Arc<std::io::Error>>() }, E::Mismatch { expected: v::<dml_core::Digest>(), found: v::<dml_core::Digest>() }, E::Io { path: v::<std::path::PathBuf>(), source: v::<Arc<std::io::Error>>() }, E::Fatal { path: v::<std::path::PathBuf>(), source: v::<Arc<std::io::Error>>() }];
}
fn f424() where dml_store::StoreError: Clone + Debug + Display + Send + Sync + std::error::Error {}
fn f425(x: &dml_store::conformance::Opener) { let _: &Box<dyn Fn() -> Arc<dyn dml_store::Store>> = x; }
fn f426(a: impl Fn() -> dml_store::conformance::Opener) { dml_store::conformance::conformance(a); }

fn f427(a: u64) { let _: dml_store::sim::SimDisk = dml_store::sim::SimDisk::new(a); }
fn f428(a: &dml_store::sim::SimDisk, b: u64) { dml_store::sim::SimDisk::cut_power_after(a, b); }
fn f429(a: &dml_store::sim::SimDisk) { let _: bool = dml_store::sim::SimDisk::is_off(a); }
fn f430(a: &dml_store::sim::SimDisk) { dml_store::sim::SimDisk::restart(a); }
fn f431(a: &dml_store::sim::SimDisk) { dml_store::sim::SimDisk::kill(a); }
fn f432(a: &dml_store::sim::SimDisk) { let _: u64 = dml_store::sim::SimDisk::changes(a); }
fn f433(a: &dml_store::sim::SimDisk, b: Duration) { dml_store::sim::SimDisk::pass(a, b); }
fn f434(a: &dml_store::sim::SimDisk, b: Option<u64>) { dml_store::sim::SimDisk::set_capacity(a, b); }
fn f435(a: &dml_store::sim::SimDisk) { let _: u64 = dml_store::sim::SimDisk::used(a); }
fn f436(a: &dml_store::sim::SimDisk, b: bool) { dml_store::sim::SimDisk::set_read_only(a, b); }
fn f437(a: &dml_store::sim::SimDisk, b: bool) { dml_store::sim::SimDisk::fail_syncs(a, b); }
fn f438(a: &dml_store::sim::SimDisk, b: bool) { dml_store::sim::SimDisk::lie_about_syncs(a, b); }
fn f439(a: &dml_store::sim::SimDisk, b: &str, c: u64) { let _: bool = dml_store::sim::SimDisk::flip_bit(a, b, c); }
fn f440() where dml_store::sim::SimDisk: Clone + Send + Sync + dml_store::Disk {}
