//! The simulator's tests, in one binary so that its generic code is optimized once.

mod grains;
mod seeds;
mod toy;
mod whole;
