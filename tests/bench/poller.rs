//! Level-triggered socket readiness. The benchmarks run only on Linux, but Cargo builds them with the tests everywhere.

pub(crate) use platform::Poller;

#[cfg(target_os = "linux")]
mod platform {
    use std::os::fd::AsFd;

    use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};

    pub(crate) struct Poller {
        epoll: Epoll,
        events: Vec<EpollEvent>,
    }

    impl Poller {
        pub(crate) fn new(max_events: usize) -> Self {
            let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).expect("create epoll");
            Self { epoll, events: vec![EpollEvent::empty(); max_events] }
        }

        pub(crate) fn add(&self, socket: impl AsFd, token: u64) {
            self.epoll.add(socket, EpollEvent::new(EpollFlags::EPOLLIN, token)).expect("register with epoll");
        }

        pub(crate) fn set_write_interest(&self, socket: impl AsFd, token: u64, is_enabled: bool) {
            let interest = if is_enabled { EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT } else { EpollFlags::EPOLLIN };
            self.epoll.modify(socket, &mut EpollEvent::new(interest, token)).expect("update the epoll registration");
        }

        /// Returns the number of ready sockets.
        pub(crate) fn wait(&mut self, timeout_ms: u16) -> nix::Result<usize> {
            self.epoll.wait(&mut self.events, timeout_ms)
        }

        /// Returns the token of a socket that the last wait found ready.
        pub(crate) fn token(&self, index: usize) -> u64 {
            self.events[index].data()
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod platform {
    use std::convert::Infallible;
    use std::os::fd::AsFd;

    pub(crate) struct Poller(Infallible);

    impl Poller {
        pub(crate) fn new(_: usize) -> Self {
            panic!("the benchmarks need Linux; use `skylark bench` on this system")
        }

        pub(crate) fn add(&self, _: impl AsFd, _: u64) {
            match self.0 {}
        }

        pub(crate) fn set_write_interest(&self, _: impl AsFd, _: u64, _: bool) {
            match self.0 {}
        }

        pub(crate) fn wait(&mut self, _: u16) -> nix::Result<usize> {
            match self.0 {}
        }

        pub(crate) fn token(&self, _: usize) -> u64 {
            match self.0 {}
        }
    }
}
