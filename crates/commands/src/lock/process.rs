pub(crate) use quorate_platform::Process;
