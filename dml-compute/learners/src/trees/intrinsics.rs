//! Access to instructions that the compiler does not emit by itself.
//!
//! Safe code can call an intrinsic only from a function with a `target_feature` attribute. These are therefore macros,
//! for use in functions that are multiversioned for AVX2.

/// Runs the statements only in the AVX2 version of a function. A build that enables AVX2 everywhere skips them,
/// because it runs the baseline version.
macro_rules! if_avx2 {
    ($($statements:tt)*) => {
        #[cfg(not(target_feature = "avx2"))]
        multiversion::target::match_target! {
            "x86_64+avx2" => { $($statements)* },
            _ => {},
        };
    };
}

/// Starts loading `$values[$index]` into the cache. The index may be out of bounds.
macro_rules! prefetch {
    ($values:expr, $index:expr) => {{
        let _address = $values.as_ptr().wrapping_add($index);
        $crate::trees::intrinsics::if_avx2! {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(_address.cast());
        }
    }};
}

pub(super) use if_avx2;
pub(super) use prefetch;
