//! A store that throttles or rejects requests.
