//! Names of types that do not depend on the compiler.
//!
//! An error's class is its type's name, and causes and filters depend on the class. The compiler's name includes private
//! modules, and Rust moves types between them. So the errors of the standard library have fixed names.

use std::any::type_name;
use std::sync::LazyLock;

/// The parts of a name that this compiler writes differently, and their fixed form.
static RENAMED: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let names = [
        (path::<std::io::Error>(), "std::io::error::Error"),
        (path::<std::io::IntoInnerError<()>>(), "std::io::buffered::IntoInnerError"),
        (path::<std::io::WriterPanicked>(), "std::io::buffered::bufwriter::WriterPanicked"),
        (path::<std::fmt::Error>(), "core::fmt::Error"),
        (path::<std::num::ParseIntError>(), "core::num::error::ParseIntError"),
        (path::<std::num::ParseFloatError>(), "core::num::dec2flt::ParseFloatError"),
        (path::<std::num::TryFromIntError>(), "core::num::error::TryFromIntError"),
        (path::<std::str::Utf8Error>(), "core::str::error::Utf8Error"),
        (path::<std::str::ParseBoolError>(), "core::str::error::ParseBoolError"),
        (path::<std::string::FromUtf8Error>(), "alloc::string::FromUtf8Error"),
        (path::<std::string::FromUtf16Error>(), "alloc::string::FromUtf16Error"),
        (path::<std::char::ParseCharError>(), "core::char::convert::ParseCharError"),
        (path::<std::char::CharTryFromError>(), "core::char::convert::CharTryFromError"),
        (path::<std::char::TryFromCharError>(), "core::char::TryFromCharError"),
        (path::<std::char::DecodeUtf16Error>(), "core::char::decode::DecodeUtf16Error"),
        (path::<std::array::TryFromSliceError>(), "core::array::TryFromSliceError"),
        (path::<std::env::VarError>(), "std::env::VarError"),
        (path::<std::env::JoinPathsError>(), "std::env::JoinPathsError"),
        (path::<std::ffi::NulError>(), "alloc::ffi::c_str::NulError"),
        (path::<std::ffi::IntoStringError>(), "alloc::ffi::c_str::IntoStringError"),
        (path::<std::ffi::FromBytesWithNulError>(), "core::ffi::c_str::FromBytesWithNulError"),
        (path::<std::ffi::FromBytesUntilNulError>(), "core::ffi::c_str::FromBytesUntilNulError"),
        (path::<std::ffi::FromVecWithNulError>(), "alloc::ffi::c_str::FromVecWithNulError"),
        (path::<std::net::AddrParseError>(), "core::net::parser::AddrParseError"),
        (path::<std::path::StripPrefixError>(), "std::path::StripPrefixError"),
        (path::<std::time::SystemTimeError>(), "std::time::SystemTimeError"),
        (path::<std::time::TryFromFloatSecsError>(), "core::time::TryFromFloatSecsError"),
        (path::<std::collections::TryReserveError>(), "alloc::collections::TryReserveError"),
        (path::<std::alloc::LayoutError>(), "core::alloc::layout::LayoutError"),
        (path::<std::cell::BorrowError>(), "core::cell::BorrowError"),
        (path::<std::cell::BorrowMutError>(), "core::cell::BorrowMutError"),
        (path::<std::convert::Infallible>(), "core::convert::Infallible"),
        (path::<std::thread::AccessError>(), "std::thread::local::AccessError"),
        (path::<std::sync::mpsc::RecvError>(), "std::sync::mpsc::RecvError"),
        (path::<std::sync::mpsc::TryRecvError>(), "std::sync::mpsc::TryRecvError"),
        (path::<std::sync::mpsc::RecvTimeoutError>(), "std::sync::mpsc::RecvTimeoutError"),
        (path::<std::sync::mpsc::SendError<()>>(), "std::sync::mpsc::SendError"),
        (path::<std::sync::mpsc::TrySendError<()>>(), "std::sync::mpsc::TrySendError"),
        (path::<std::sync::PoisonError<()>>(), "std::sync::poison::PoisonError"),
        (path::<std::sync::TryLockError<()>>(), "std::sync::poison::TryLockError"),
        // Lifetimes are omitted.
        ("<'_>", ""),
        ("'_, ", ""),
    ];
    names.into_iter().filter(|(given, fixed)| given != fixed).collect()
});

/// Returns the name of a type as an error's class.
pub(crate) fn of<T>() -> String {
    RENAMED.iter().fold(type_name::<T>().to_owned(), |name, (given, fixed)| name.replace(given, fixed))
}

/// Returns the compiler's name of a type, without its arguments.
fn path<T>() -> &'static str {
    type_name::<T>().split('<').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufWriter, IntoInnerError};
    use std::sync::Arc;

    use super::*;

    /// Rust 1.88 gives these names, and Rust 1.100 gives another for each.
    #[test]
    fn errors_of_the_standard_library_keep_their_names() {
        assert_eq!(of::<io::Error>(), "std::io::error::Error");
        assert_eq!(of::<std::num::ParseFloatError>(), "core::num::dec2flt::ParseFloatError");
        assert_eq!(of::<Arc<io::Error>>(), "alloc::sync::Arc<std::io::error::Error>");
        assert_eq!(of::<std::borrow::Cow<'static, str>>(), "alloc::borrow::Cow<str>");
        assert!(of::<IntoInnerError<BufWriter<Vec<u8>>>>().starts_with("std::io::buffered::IntoInnerError<"));
    }
}
