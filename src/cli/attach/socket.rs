//! The transport of the endpoint: Unix sockets at paths of any length, and named pipes on Windows.

pub(super) use platform::{Accepted, Listener, Stream, accept, bind, connect};

#[cfg(unix)]
mod platform {
    use std::{
        fs, io,
        os::unix::{fs::DirBuilderExt, net::SocketAddr},
        path::{Path, PathBuf},
    };

    pub(crate) use tokio::net::{UnixListener as Listener, UnixStream as Accepted, UnixStream as Stream};

    /// Listens in a new `directory` that only this user can enter. Replaces what a killed process has left there.
    pub(crate) fn bind(directory: &Path, name: &str) -> io::Result<Listener> {
        // If this fails, so does the next line.
        let _ = fs::remove_dir_all(directory);
        fs::DirBuilder::new().mode(0o700).create(directory)?;
        Listener::bind(&ShortPath::to(directory, name)?.path)
    }

    pub(crate) async fn accept(listener: &mut Listener) -> io::Result<Accepted> {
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

/// By default, only the user who created a pipe and administrators can write to it.
#[cfg(windows)]
mod platform {
    use std::{
        fs::{self, File, TryLockError},
        io,
        path::Path,
    };

    use tokio::net::windows::named_pipe::{ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions};

    const ERROR_PIPE_BUSY: i32 = 231;

    pub(crate) type Accepted = NamedPipeServer;
    pub(crate) type Stream = NamedPipeClient;

    pub(crate) struct Listener {
        /// A file in place of the socket, which is locked for as long as the pipe is this process's.
        _marker: File,
        pipe: String,
        next: NamedPipeServer,
    }

    fn pipe(name: &str) -> String {
        format!(r"\\.\pipe\dml-{name}")
    }

    /// Listens, with a marker in a new `directory`. Replaces what a killed process has left there.
    pub(crate) fn bind(directory: &Path, name: &str) -> io::Result<Listener> {
        // This fails while another process looks at a file in it.
        let _ = fs::remove_dir_all(directory);
        fs::create_dir_all(directory)?;
        // On a file system without permissions, the data is open to everyone anyway.
        let _ = program::identity::restrict_to_owner(directory);
        let pipe = pipe(name);
        let next = ServerOptions::new().first_pipe_instance(true).create(&pipe)?;
        let marker = File::create(directory.join(name))?;
        marker.lock()?;
        Ok(Listener { _marker: marker, pipe, next })
    }

    pub(crate) async fn accept(listener: &mut Listener) -> io::Result<Accepted> {
        let connected = listener.next.connect().await;
        // An instance serves one client, also if that has already gone.
        let stream = std::mem::replace(&mut listener.next, ServerOptions::new().create(&listener.pipe)?);
        connected.map(|()| stream)
    }

    pub(crate) async fn connect(directory: &Path, name: &str) -> io::Result<Stream> {
        // Once the holder has died, any user could create a pipe of this name.
        if !matches!(File::open(directory.join(name))?.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        ClientOptions::new().open(pipe(name)).map_err(|error| match error.raw_os_error() {
            Some(ERROR_PIPE_BUSY) => io::ErrorKind::WouldBlock.into(),
            _ => error,
        })
    }
}
