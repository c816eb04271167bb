impl Room {
    pub fn say(&mut self) {}
}
#[automatically_derived]
impl ::granary_sdk::Grain for Room {
    const NAME: &'static str = "room";
    const VERSION: u32 = 2u32;
    const DURABILITY: ::granary_sdk::Durability = ::granary_sdk::Durability::Committed;
    const PLACEMENT: ::granary_sdk::Placement = ::granary_sdk::Placement::Primary;
    type Client<'c> = __room_c91c7e60::RoomClient<'c>;
    type Calls = __room_c91c7e60::RoomCalls;
    type MessageMethods<__Sink> = __room_c91c7e60_effects::RoomMessages<__Sink>;
    type UploadMethods<__Sink> = __room_c91c7e60_effects::RoomUploads<__Sink>;
    #[cfg(not(target_arch = "wasm32"))]
    type RemoteMethods<__Backend> = __room_c91c7e60_remote::RoomRemote<__Backend>;
    type TaskClient = __room_c91c7e60_tasks::RoomTaskClient;
    fn client(
        ctx: &::granary_sdk::Context,
        key: ::std::string::String,
    ) -> __room_c91c7e60::RoomClient<'_> {
        __room_c91c7e60::RoomClient {
            ctx,
            calls: <Self as ::granary_sdk::Grain>::calls(key),
        }
    }
    fn calls(key: ::std::string::String) -> __room_c91c7e60::RoomCalls {
        __room_c91c7e60::RoomCalls {
            to: ::granary_sdk::__private::CallTo::new::<Self>(key),
        }
    }
    fn passage() -> ::granary_sdk::__private::Passage<Self> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::NotSaved as _;
        ::granary_sdk::__private::Typed::<Self>::new().passage()
    }
    fn describe() -> ::granary_sdk::__private::Description {
        #[allow(
            unused_imports,
            reason = "most types have of their own what these give to all"
        )]
        use ::granary_sdk::__private::{NotSent as _, Required as _, Undocumented as _};
        let mut description = ::granary_sdk::__private::Description::new::<
            Self,
        >("", Self::GRANARY_DOC);
        description
            .methods
            .push(
                ::granary_sdk::__private::Method::write(
                    "say",
                    "",
                    ::granary_sdk::__private::Typed::<()>::new().schema_written(),
                ),
            );
        description
    }
    fn activate_first(
        _: &::granary_sdk::Context,
    ) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::NoFirstState as _;
        ::core::result::Result::Ok(
            ::granary_sdk::__private::Typed::<Self>::new().first_state(),
        )
    }
    #[allow(
        unused_variables,
        deprecated,
        reason = "not every grain type has methods with arguments or a context; a deprecated one is for its callers to leave"
    )]
    fn dispatch(
        &mut self,
        ctx: &::granary_sdk::Context,
        method: &str,
        args: &[u8],
    ) -> ::core::result::Result<::std::vec::Vec<u8>, ::granary_sdk::Fault> {
        #[allow(
            unused_imports,
            reason = "not every grain type has methods with arguments or values"
        )]
        use ::granary_sdk::__private::{Mistaken as _, Required as _, Value as _};
        match method {
            "say" => {
                let args = ::granary_sdk::__private::Args::read("say", [], args)?;
                ::granary_sdk::__private::Typed::<()>::new().is_value();
                ::granary_sdk::__private::Typed::<()>::new()
                    .reply("say", &Self::say(self))
            }
            _ => {
                ::core::result::Result::Err(
                    ::granary_sdk::Fault::unknown_method(
                        <Self as ::granary_sdk::Grain>::NAME,
                        method,
                        &["say"],
                    ),
                )
            }
        }
    }
    fn migrate_saved(
        saved: ::granary_sdk::SavedState,
    ) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
        ::granary_sdk::__private::migrate_older::<Self, _, _>(Self::migrate, saved)
    }
}
mod __room_c91c7e60 {
    ///Calls one `room` grain and waits for its reply; [`Context::grain`](::granary_sdk::Context::grain) returns it.
    #[derive(Debug, Clone)]
    pub struct RoomClient<'c> {
        pub(super) ctx: &'c ::granary_sdk::Context,
        pub(super) calls: RoomCalls,
    }
    ///Prepares calls to one `room` grain; [`Context::prepare`](::granary_sdk::Context::prepare) returns it.
    #[derive(Debug, Clone)]
    pub struct RoomCalls {
        pub(super) to: ::granary_sdk::__private::CallTo,
    }
}
#[allow(unused_imports, reason = "few name these types: `Context` makes them")]
pub use __room_c91c7e60::*;
#[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
impl __room_c91c7e60::RoomClient<'_> {
    ///
    /// # Errors
    /// [`CallError`](::granary_sdk::CallError) if the call fails or the method returns an error.
    #[allow(
        dead_code,
        deprecated,
        reason = "a crate need not call every method of its own grain"
    )]
    pub fn say(
        &self,
    ) -> ::core::result::Result<(), ::granary_sdk::CallError<::granary_sdk::AnyError>> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::MistakenCall as _;
        ::granary_sdk::__private::Typed::<
            ::granary_sdk::Call<(), ::granary_sdk::AnyError>,
        >::new()
            .run(self.ctx, __room_c91c7e60::RoomCalls::say(&self.calls))
    }
}
#[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
impl __room_c91c7e60::RoomCalls {
    #[allow(dead_code, reason = "a crate need not call every method of its own grain")]
    pub fn say(&self) -> ::granary_sdk::Call<(), ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes these")]
        use ::granary_sdk::__private::Mistaken as _;
        ::granary_sdk::__private::Typed::<[(); 0]>::new().call(&self.to, "say", &[(); 0])
    }
}
#[allow(
    dead_code,
    unnameable_types,
    reason = "only `Context` makes these types, and only if a crate asks"
)]
mod __room_c91c7e60_effects {
    ///Has the grain's methods, except for reads.
    #[derive(Debug, Clone)]
    #[must_use = "nothing happens until one of the grain's methods is called on this"]
    pub struct RoomMessages<S>(pub(super) S);
    impl<S> ::core::convert::From<S> for RoomMessages<S> {
        fn from(sink: S) -> Self {
            Self(sink)
        }
    }
    ///Has the grain's methods that can complete an upload.
    #[derive(Debug, Clone)]
    #[must_use = "nothing happens until one of the grain's methods is called on this"]
    pub struct RoomUploads<S>(pub(super) S);
    impl<S> ::core::convert::From<S> for RoomUploads<S> {
        fn from(sink: S) -> Self {
            Self(sink)
        }
    }
}
#[allow(
    dead_code,
    clippy::too_many_arguments,
    reason = "mirrors the grain's own methods"
)]
impl<
    __Sink: ::granary_sdk::__private::Sink,
> __room_c91c7e60_effects::RoomMessages<__Sink> {
    pub fn say(
        &self,
    ) -> ::core::result::Result<(), ::granary_sdk::effects::EffectError> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        __Sink::record(
            &self.0,
            ::granary_sdk::__private::Typed::<[(); 0]>::new()
                .call(__Sink::target(&self.0), "say", &[(); 0]),
        )
    }
}
#[allow(
    dead_code,
    unnameable_types,
    reason = "only `Task` makes this type, and only if a crate asks"
)]
mod __room_c91c7e60_tasks {
    /// Has the grain's methods, as futures for a task.
    #[derive(Debug, Clone)]
    pub struct RoomTaskClient(pub(super) ::granary_sdk::__private::TaskTarget);
    impl ::core::convert::From<::granary_sdk::__private::TaskTarget> for RoomTaskClient {
        fn from(target: ::granary_sdk::__private::TaskTarget) -> Self {
            Self(target)
        }
    }
}
#[allow(
    dead_code,
    clippy::too_many_arguments,
    reason = "mirrors the grain's own methods"
)]
impl __room_c91c7e60_tasks::RoomTaskClient {
    pub fn say(&self) -> ::granary_sdk::tasks::PendingCall<(), ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        self.0
            .run(
                ::granary_sdk::__private::Typed::<[(); 0]>::new()
                    .call(self.0.to(), "say", &[(); 0]),
            )
    }
}
#[cfg(not(target_arch = "wasm32"))]
#[allow(dead_code, unnameable_types, reason = "only a client makes this type")]
mod __room_c91c7e60_remote {
    /// Has the grain's public methods, as requests of a client.
    #[derive(Debug, Clone)]
    pub struct RoomRemote<B>(pub(super) B);
    impl<B> ::core::convert::From<B> for RoomRemote<B> {
        fn from(backend: B) -> Self {
            Self(backend)
        }
    }
}
#[cfg(not(target_arch = "wasm32"))]
#[allow(
    dead_code,
    clippy::too_many_arguments,
    reason = "mirrors the grain's own methods"
)]
impl<
    __Backend: ::granary_sdk::remote::Backend,
> __room_c91c7e60_remote::RoomRemote<__Backend> {
    pub fn say(
        &self,
    ) -> __Backend::Request<(), ::granary_sdk::AnyError, ::granary_sdk::remote::Write> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        __Backend::request(
            &self.0,
            ::granary_sdk::__private::Typed::<[(); 0]>::new()
                .call(__Backend::target(&self.0), "say", &[(); 0]),
            &[],
        )
    }
}
