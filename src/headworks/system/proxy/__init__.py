"""The reverse proxy for services with `proxy:`.

    client ─► edge nginx ─► Unix socket of the service ─► router nginx ─► private port of a run

There are two tiers because a reload closes idle keep-alive connections, which fails any request that a client is just
sending. The edge holds the clients' connections and reloads only when an address or a certificate changes. The router
reloads whenever a run comes or goes, and has no idle connections. Both keep serving without the system process.

On a cluster node, the nginx of the published ports takes the place of the edge for port 443, and reaches the routers of
all nodes (`nodes/published.py`). Both render the same routes (`model/supervision/routes.py`, `nodes/virtual_hosts.py`).

    reconciler.py      compares the state with nginx, and reports to the loop
    sites.py           the routes and certificates that the edge can use
    tier.py            one supervised nginx
    configuration.py   nginx.conf, and the router
    holds.py           requests that wait for a stateful service
    traffic.py         request logs and metrics
    renewal.py         `tls: auto`; `acme_order.py` talks to the authority, `acme_failures.py` delays retries

The decisions are in `core/supervision/routing.py` and `core/supervision/standby.py`.
"""
