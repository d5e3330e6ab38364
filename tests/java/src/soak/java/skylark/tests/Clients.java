package skylark.tests;

import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.remoting.RPCHook;

/** The credentials and settings that all producers and consumers share. */
final class Clients {
    final RPCHook credentials;
    private final String namesrv;

    Clients(String namesrv, String user, String secret) {
        this.namesrv = namesrv;
        credentials = new AclClientRPCHook(new SessionCredentials(user, secret));
    }

    /** Configures a client. Clients with the same instance name share their client id and their connections. */
    void configure(ClientConfig client, String instance) {
        client.setNamesrvAddr(namesrv);
        client.setInstanceName(instance);
        // With the default intervals of 30 s, the clients would be idle during most faults.
        client.setPollNameServerInterval(500);
        client.setHeartbeatBrokerInterval(1000);
    }
}
