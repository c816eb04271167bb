//! Which IP addresses a request may connect to. Based on IANA's registries of special-purpose addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Where an address leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Public,
    /// This machine, its network, or a range that the internet does not route.
    Private,
    /// No single server. Linux would connect the unspecified address to this machine.
    Invalid,
}

/// Whether a request may connect to `address`, given whether its origin may have `private` addresses.
pub(crate) fn is_allowed(address: IpAddr, private: bool) -> bool {
    let scope = match address {
        IpAddr::V4(address) => scope_v4(address),
        IpAddr::V6(address) => scope_v6(address),
    };
    scope == Scope::Public || (scope == Scope::Private && private)
}

fn scope_v4(address: Ipv4Addr) -> Scope {
    match address.octets() {
        // "This network", multicast, reserved and broadcast.
        [0 | 224.., ..] => Scope::Invalid,
        _ if address.is_loopback() || address.is_private() || address.is_link_local() => Scope::Private,
        _ if address.is_documentation() => Scope::Private,
        // Carrier-grade NAT, protocol assignments, 6to4 relays and benchmarking.
        [100, 64..=127, ..] | [192, 0, 0, _] | [192, 88, 99, _] | [198, 18..=19, ..] => Scope::Private,
        // Azure's platform endpoint, which has a public address but is local to each machine.
        [168, 63, 129, 16] => Scope::Private,
        _ => Scope::Public,
    }
}

fn scope_v6(address: Ipv6Addr) -> Scope {
    let embedded = |high: u16, low: u16| scope_v4(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    match address.segments() {
        _ if address.is_unspecified() || address.is_multicast() => Scope::Invalid,
        // IPv4-mapped, NAT64 and 6to4 addresses lead to the IPv4 address inside them.
        [0, 0, 0, 0, 0, 0xffff, high, low] | [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
            embedded(high, low)
        }
        // Protocol assignments including Teredo, and documentation.
        [0x2001, ..=0x1ff | 0xdb8, ..] | [0x3fff, ..=0xfff, ..] => Scope::Private,
        [0x2000..=0x3fff, ..] => Scope::Public,
        _ => Scope::Private,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts the verdicts without and with the permission for private addresses.
    #[track_caller]
    fn check(addresses: &str, expected: [bool; 2]) {
        for address in addresses.split_whitespace() {
            let verdicts = [false, true].map(|private| is_allowed(address.parse().unwrap(), private));
            assert_eq!(verdicts, expected, "{address}");
        }
    }

    #[test]
    fn public_addresses_are_allowed_up_to_the_edge_of_each_private_range() {
        let addresses = "1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 126.255.255.255 128.0.0.0
            169.253.255.255 169.255.0.0 172.15.255.255 172.32.0.0 192.0.1.0 192.167.255.255 192.169.0.0
            198.17.255.255 198.20.0.0 223.255.255.255
            2001:200:: 2001:db7:: 2001:db9:: 2606:4700::1 3fff:1000::
            ::ffff:11.0.0.0 64:ff9b::11.0.0.0 2002:b00::";
        check(addresses, [true, true]);
    }

    #[test]
    fn private_addresses_need_their_own_permission() {
        for addresses in [
            "127.0.0.1 127.255.255.255 ::1",
            "10.0.0.0 10.255.255.255 172.16.0.0 172.31.255.255 192.168.0.0 192.168.255.255",
            "169.254.0.0 169.254.169.254 fe80::1 febf::1 168.63.129.16",
            "100.64.0.0 100.100.100.200 100.127.255.255",
            "192.0.0.192 192.0.2.1 192.88.99.1 198.18.0.0 198.19.255.255 198.51.100.1 203.0.113.1",
            "fc00::1 fd00:ec2::254 fec0::1 100::1 2001::1 2001:1ff:: 2001:db8::1 3fff::1 5f00::1",
            "::ffff:127.0.0.1 ::ffff:10.0.0.1 ::ffff:169.254.169.254 ::127.0.0.1 ::ffff:0:10.0.0.1",
            "64:ff9b::127.0.0.1 64:ff9b::169.254.169.254 64:ff9b:1::11.0.0.0 2002:7f00:1:: 2002:c0a8:101::1",
        ] {
            check(addresses, [false, true]);
        }
    }

    #[test]
    fn addresses_of_no_single_server_are_never_allowed() {
        let addresses = "0.0.0.0 0.1.2.3 224.0.0.1 239.255.255.255 240.0.0.1 255.255.255.255 :: ff02::1 ::ffff:0.0.0.0";
        check(addresses, [false, false]);
    }
}
