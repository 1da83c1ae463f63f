/* release/build links this into the binary for 32-bit ARM, which contains glibc.
 *
 * To look up a name, glibc loads the plugins that /etc/nsswitch.conf lists, such as mdns4_minimal on a Raspberry Pi.
 * A plugin from another version of glibc crashes a static program. So we only use the built-in sources, as musl does. */
#include <nss.h>

__attribute__((constructor)) static void use_no_plugins(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("services", "files");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
}
