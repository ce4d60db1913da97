//! Quorate in a browser: `quorate console` and `quorate playground`.
