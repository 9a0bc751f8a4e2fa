//! Keeps a statically linked program from loading the name service modules of the machine's C library.
//!
//! A static glibc contains the sources `files` and `dns`. For any other source in `/etc/nsswitch.conf`, such as
//! `systemd` or `sss`, it loads a shared library that was built for the machine's version of glibc, which can crash it.

// No crate wraps the function.
#![allow(unsafe_code)]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    /// Replaces the line of `/etc/nsswitch.conf` for a database. `<nss.h>` declares it.
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Looks up hosts in `/etc/hosts` and DNS, and users in `/etc/passwd`. Call it before any thread starts.
pub(crate) fn use_built_in_sources() {
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both arguments are static C strings, and no other thread is looking up a name.
        // The call fails only for an unknown database or without memory, and then changes nothing.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}
