//! Unix sockets at paths of any length. Other systems have no endpoint.

pub(super) use platform::{Listener, Stream, accept, bind, connect};

#[cfg(unix)]
mod platform {
    use std::{
        fs, io,
        os::unix::{fs::DirBuilderExt, net::SocketAddr},
        path::{Path, PathBuf},
    };

    pub(crate) use tokio::net::{UnixListener as Listener, UnixStream as Stream};

    /// Listens in a new `directory` that only this user can enter. Replaces what a killed process has left there.
    pub(crate) fn bind(directory: &Path, name: &str) -> io::Result<Listener> {
        // If this fails, so does the next line.
        let _ = fs::remove_dir_all(directory);
        fs::DirBuilder::new().mode(0o700).create(directory)?;
        Listener::bind(&ShortPath::to(directory, name)?.path)
    }

    pub(crate) async fn accept(listener: &Listener) -> io::Result<Stream> {
        Ok(listener.accept().await?.0)
    }

    pub(crate) async fn connect(directory: &Path, name: &str) -> io::Result<Stream> {
        let short = ShortPath::to(directory, name)?;
        Stream::connect(&short.path).await
    }

    /// A path that fits into a socket address, which has about 100 bytes.
    struct ShortPath {
        path: PathBuf,
        /// A temporary link to the directory. It grants nothing, because the permissions of its target apply.
        link: Option<PathBuf>,
    }

    impl ShortPath {
        fn to(directory: &Path, name: &str) -> io::Result<Self> {
            let path = directory.join(name);
            if SocketAddr::from_pathname(&path).is_ok() {
                return Ok(Self { path, link: None });
            }
            let link = PathBuf::from(format!("/tmp/dml-{}", dml_net::protocol::random::random_name()));
            std::os::unix::fs::symlink(std::path::absolute(directory)?, &link)?;
            Ok(Self { path: link.join(name), link: Some(link) })
        }
    }

    impl Drop for ShortPath {
        fn drop(&mut self) {
            if let Some(link) = &self.link {
                let _ = fs::remove_file(link);
            }
        }
    }
}

#[cfg(not(unix))]
mod platform {
    use std::{io, path::Path};

    pub(crate) enum Listener {}
    pub(crate) type Stream = tokio::io::DuplexStream;

    pub(crate) fn bind(_: &Path, _: &str) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) async fn accept(listener: &Listener) -> io::Result<Stream> {
        match *listener {}
    }

    pub(crate) async fn connect(_: &Path, _: &str) -> io::Result<Stream> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
