/// Implements `From` in both directions between two structs with the same fields. Write `id: session_id` for
/// a field that is named `id` in the first struct and `session_id` in the second. The elements of a list in
/// `[brackets]` are converted, too.
#[macro_export]
macro_rules! same_fields {
    ($ours:ident, $theirs:ty { $($field:ident $(: $name:ident)?),* $(, [$list:ident])? }) => {
        impl From<$ours> for $theirs {
            fn from($ours { $($field,)* $($list)? }: $ours) -> Self {
                Self { $($($name:)? $field,)* $($list: $list.into_iter().map(Into::into).collect())? }
            }
        }

        impl From<$theirs> for $ours {
            fn from(theirs: $theirs) -> Self {
                type Theirs = $theirs;
                let Theirs { $($($name:)? $field,)* $($list)? } = theirs;
                Self { $($field,)* $($list: $list.into_iter().map(Into::into).collect())? }
            }
        }
    };
}

/// Implements `From` in both directions between two enums with the same variants.
#[macro_export]
macro_rules! same_variants {
    ($ours:ident, $theirs:ty { $($variant:ident $(($value:ident))?),* }) => {
        impl From<$ours> for $theirs {
            fn from(ours: $ours) -> Self {
                match ours { $($ours::$variant $(($value))? => Self::$variant $(($value))?),* }
            }
        }

        impl From<$theirs> for $ours {
            fn from(theirs: $theirs) -> Self {
                type Theirs = $theirs;
                match theirs { $(Theirs::$variant $(($value))? => Self::$variant $(($value))?),* }
            }
        }
    };
}
