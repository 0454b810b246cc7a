//! A new replica starts at the end of the remote segments.
