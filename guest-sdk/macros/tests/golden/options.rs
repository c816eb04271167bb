impl Room {
    fn activate(ctx: &Context) -> Result<Self, RoomError> {
        Ok(Self)
    }
    fn is_sound(&self) -> Result<(), String> {
        Ok(())
    }
    #[cfg(feature = "chat")]
    pub fn say(&mut self) {}
    pub fn talkers(&self) -> u32 {
        0
    }
}
#[automatically_derived]
impl ::granary_sdk::Grain for Room {
    const NAME: &'static str = "chat-room";
    const VERSION: u32 = 7u32;
    const DURABILITY: ::granary_sdk::Durability = ::granary_sdk::Durability::Volatile;
    const PLACEMENT: ::granary_sdk::Placement = ::granary_sdk::Placement::Balanced;
    type Client<'c> = __room_de722e12::RoomClient<'c>;
    type Calls = __room_de722e12::RoomCalls;
    type MessageMethods<__Sink> = __room_de722e12_effects::RoomMessages<__Sink>;
    type UploadMethods<__Sink> = __room_de722e12_effects::RoomUploads<__Sink>;
    #[cfg(not(target_arch = "wasm32"))]
    type RemoteMethods<__Backend> = __room_de722e12_remote::RoomRemote<__Backend>;
    type TaskClient = __room_de722e12_tasks::RoomTaskClient;
    fn client(
        ctx: &::granary_sdk::Context,
        key: ::std::string::String,
    ) -> __room_de722e12::RoomClient<'_> {
        __room_de722e12::RoomClient {
            ctx,
            calls: <Self as ::granary_sdk::Grain>::calls(key),
        }
    }
    fn calls(key: ::std::string::String) -> __room_de722e12::RoomCalls {
        __room_de722e12::RoomCalls {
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
        #[cfg(feature = "chat")]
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
            .methods
            .push(
                ::granary_sdk::__private::Method::read(
                        "talkers",
                        "",
                        ::granary_sdk::__private::Typed::<u32>::new().schema_written(),
                    )
                    .stale_ms(100u32),
            );
        description
    }
    fn activate_first(
        ctx: &::granary_sdk::Context,
    ) -> ::core::result::Result<Self, ::granary_sdk::Fault> {
        Self::activate(ctx).map_err(|error| ::granary_sdk::MethodError::fault(&error))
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
            #[cfg(feature = "chat")]
            "say" => {
                let args = ::granary_sdk::__private::Args::read("say", [], args)?;
                ::granary_sdk::__private::Typed::<()>::new().is_value();
                ::granary_sdk::__private::Typed::<()>::new()
                    .reply("say", &Self::say(self))
            }
            "talkers" => {
                let args = ::granary_sdk::__private::Args::read("talkers", [], args)?;
                ::granary_sdk::__private::Typed::<u32>::new().is_value();
                ::granary_sdk::__private::Typed::<u32>::new()
                    .reply("talkers", &Self::talkers(self))
            }
            _ => {
                ::core::result::Result::Err(
                    ::granary_sdk::Fault::unknown_method(
                        <Self as ::granary_sdk::Grain>::NAME,
                        method,
                        &[#[cfg(feature = "chat")] "say", "talkers"],
                    ),
                )
            }
        }
    }
    fn check_loaded(&self) -> ::core::result::Result<(), ::granary_sdk::Fault> {
        ::granary_sdk::__private::Checked::checked(Self::is_sound(self))
    }
}
mod __room_de722e12 {
    ///Calls one `chat-room` grain and waits for its reply; [`Context::grain`](::granary_sdk::Context::grain) returns it.
    #[derive(Debug, Clone)]
    pub struct RoomClient<'c> {
        pub(super) ctx: &'c ::granary_sdk::Context,
        pub(super) calls: RoomCalls,
    }
    ///Prepares calls to one `chat-room` grain; [`Context::prepare`](::granary_sdk::Context::prepare) returns it.
    #[derive(Debug, Clone)]
    pub struct RoomCalls {
        pub(super) to: ::granary_sdk::__private::CallTo,
    }
}
#[allow(unused_imports, reason = "few name these types: `Context` makes them")]
pub use __room_de722e12::*;
#[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
impl __room_de722e12::RoomClient<'_> {
    #[cfg(feature = "chat")]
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
            .run(self.ctx, __room_de722e12::RoomCalls::say(&self.calls))
    }
    ///
    /// # Errors
    /// [`CallError`](::granary_sdk::CallError) if the call fails or the method returns an error.
    #[allow(
        dead_code,
        deprecated,
        reason = "a crate need not call every method of its own grain"
    )]
    pub fn talkers(
        &self,
    ) -> ::core::result::Result<u32, ::granary_sdk::CallError<::granary_sdk::AnyError>> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::MistakenCall as _;
        ::granary_sdk::__private::Typed::<
            ::granary_sdk::Call<u32, ::granary_sdk::AnyError>,
        >::new()
            .run(self.ctx, __room_de722e12::RoomCalls::talkers(&self.calls))
    }
}
#[allow(clippy::too_many_arguments, reason = "as many as the grain's own methods take")]
impl __room_de722e12::RoomCalls {
    #[cfg(feature = "chat")]
    #[allow(dead_code, reason = "a crate need not call every method of its own grain")]
    pub fn say(&self) -> ::granary_sdk::Call<(), ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes these")]
        use ::granary_sdk::__private::Mistaken as _;
        ::granary_sdk::__private::Typed::<[(); 0]>::new().call(&self.to, "say", &[(); 0])
    }
    #[allow(dead_code, reason = "a crate need not call every method of its own grain")]
    pub fn talkers(&self) -> ::granary_sdk::Call<u32, ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes these")]
        use ::granary_sdk::__private::Mistaken as _;
        ::granary_sdk::__private::Typed::<[(); 0]>::new()
            .call(&self.to, "talkers", &[(); 0])
    }
}
#[allow(
    dead_code,
    unnameable_types,
    reason = "only `Context` makes these types, and only if a crate asks"
)]
mod __room_de722e12_effects {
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
> __room_de722e12_effects::RoomMessages<__Sink> {
    #[cfg(feature = "chat")]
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
mod __room_de722e12_tasks {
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
impl __room_de722e12_tasks::RoomTaskClient {
    #[cfg(feature = "chat")]
    pub fn say(&self) -> ::granary_sdk::tasks::PendingCall<(), ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        self.0
            .run(
                ::granary_sdk::__private::Typed::<[(); 0]>::new()
                    .call(self.0.to(), "say", &[(); 0]),
            )
    }
    pub fn talkers(
        &self,
    ) -> ::granary_sdk::tasks::PendingCall<u32, ::granary_sdk::AnyError> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        self.0
            .run(
                ::granary_sdk::__private::Typed::<[(); 0]>::new()
                    .call(self.0.to(), "talkers", &[(); 0]),
            )
    }
}
#[cfg(not(target_arch = "wasm32"))]
#[allow(dead_code, unnameable_types, reason = "only a client makes this type")]
mod __room_de722e12_remote {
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
> __room_de722e12_remote::RoomRemote<__Backend> {
    #[cfg(feature = "chat")]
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
    pub fn talkers(
        &self,
    ) -> __Backend::Request<u32, ::granary_sdk::AnyError, ::granary_sdk::remote::Read> {
        #[allow(unused_imports, reason = "only a mistake takes this")]
        use ::granary_sdk::__private::Mistaken as _;
        __Backend::request(
            &self.0,
            ::granary_sdk::__private::Typed::<[(); 0]>::new()
                .call(__Backend::target(&self.0), "talkers", &[(); 0]),
            &[],
        )
    }
}
