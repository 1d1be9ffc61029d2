# Kubeconfigs, flags and environments, and what kubectl makes of them: test_connections.py.
#
# `cluster`, `user` and `context` change the entries named "a" of one file, which also has entries
# named "b"; null removes a field. `file` changes its top level, `text` surrounds
# it, and with `indent` it is JSON. `reaches` is the server, the
# identity and the namespace of a request. Without it no request may arrive, and dra says `says`.
# $NAME is a path or URL; $NAME64 is the content of that file in base64.

a token: {reaches: a token=a ns-a}
no namespace: {context: {namespace: null}, reaches: a token=a default}
a server with a path: {cluster: {server: $SERVER/k8s/c-1}, reaches: k8s/c-1 token=a ns-a}
a server with a slash at its end: {cluster: {server: $SERVER/a/}, reaches: a token=a ns-a}
a server that is no URL: {cluster: {server: "https://"}, says: is not a URL}
no server: {cluster: {server: null}, says: context 'a' has no server}

# -- several files
the first file wins: {env: {KUBECONFIG: "$A:$B"}, reaches: a token=a ns-a}
the first file wins, in the other order: {env: {KUBECONFIG: "$B:$A"}, reaches: second token=second ns-second}
missing and empty files in the list: {env: {KUBECONFIG: "missing:$EMPTY::$A"}, reaches: a token=a ns-a}
a later file unsets the context: {env: {KUBECONFIG: "$A:$UNSET"}, reaches: a token=a ns-a}
an earlier file unsets the context: {env: {KUBECONFIG: "$UNSET:$A"}, reaches: a token=a ns-a}
an empty variable: {env: {KUBECONFIG: ""}, reaches: home token=home ns-home}
no variable: {env: {KUBECONFIG: null}, reaches: home token=home ns-home}
the home folder before a pod's account:
  env: {KUBECONFIG: null, KUBERNETES_SERVICE_HOST: 127.0.0.1, KUBERNETES_SERVICE_PORT: "1"}
  reaches: home token=home ns-home
the flag before the variable: {flags: [--kubeconfig=$B], reaches: second token=second ns-second}
a missing file in the flag: {flags: [--kubeconfig=missing], says: No such file}
two clusters of one name:
  file: {clusters: [{name: a, cluster: {server: $SERVER/a}}, {name: a, cluster: {server: $SERVER/b}}]}
  says: two clusters named 'a'
a document marker at the end: {text: "{}\n---\n", reaches: a token=a ns-a}
a second document: {text: "{}\n---\ncurrent-context: b\n", reaches: a token=a ns-a}
JSON with tabs: {indent: "\t", reaches: a token=a ns-a}
a tab after a key: {text: "{}\nkind:\tConfig\n", reaches: a token=a ns-a}
no compression: {cluster: {disable-compression: true}, flags: [--disable-compression], reaches: a token=a ns-a}

# -- contexts
another context: {flags: [--context=b], reaches: b token=b ns-b}
a context without a current one: {file: {current-context: null}, flags: [--context=b], reaches: b token=b ns-b}
an unknown context: {flags: [--context=c], says: "no context 'c' (known: a, b)"}
an unknown current context: {file: {current-context: c}, says: no context 'c'}
another cluster: {flags: [--cluster=b], reaches: b token=a ns-a}
an unknown cluster: {flags: [--cluster=c], says: no cluster 'c'}
another user: {flags: [--user=b], reaches: a token=b ns-a}
an unknown user: {flags: [--user=c], says: no user 'c'}
a cluster and a user without a context:
  file: {current-context: null}
  flags: [--cluster=b, --user=a]
  reaches: b token=a default
another namespace: {flags: [-n, other], reaches: a token=a other}
another server: {flags: [-s, $SERVER/flag], reaches: flag token=a ns-a}
flags alone:
  env: {KUBECONFIG: $EMPTY}
  flags: [--server=$SERVER/flag, --token=flag, --certificate-authority=$CA]
  reaches: flag token=flag default
a timeout: {flags: [--request-timeout=1m30s], reaches: a token=a ns-a}
a timeout without a unit: {flags: [--request-timeout=30], reaches: a token=a ns-a}
a timeout that is no time: {flags: [--request-timeout=soon], says: expected e.g. 5s}

# -- the server's certificate
an authority in a file: {cluster: {certificate-authority-data: null, certificate-authority: pki/ca.crt}, reaches: a token=a ns-a}
an authority twice: {cluster: {certificate-authority: $CA}, says: both certificate-authority and}
a missing authority: {cluster: {certificate-authority-data: null, certificate-authority: none}, says: No such file}
an authority that is no base64: {cluster: {certificate-authority-data: "?"}, says: is not base64}
another authority: {cluster: {certificate-authority-data: $OLD_CA64}, says: certificate is not trusted}
no authority: {cluster: {certificate-authority-data: null}, says: certificate is not trusted}
an authority without key usage and identifiers:
  cluster: {server: $OLD_SERVER/a, certificate-authority-data: $OLD_CA64}
  reaches: a token=a ns-a
the server's own certificate as the authority: {cluster: {certificate-authority-data: $SERVER_CERT64}, reaches: a token=a ns-a}
a name that the certificate lacks: {cluster: {server: $WRONG_NAME/a}, says: certificate is not trusted}
a server name: {cluster: {server: $WRONG_NAME/a, tls-server-name: api.invalid}, reaches: a token=a ns-a}
a wrong server name: {cluster: {tls-server-name: other.invalid}, says: certificate is not trusted}
another server cancels the server name: {cluster: {tls-server-name: other.invalid}, flags: [--server=$SERVER/flag], reaches: flag token=a ns-a}
no verification: {cluster: {certificate-authority-data: null, insecure-skip-tls-verify: true}, reaches: a token=a ns-a}
no verification and an authority: {cluster: {insecure-skip-tls-verify: true}, says: both a certificate authority and}
no verification by flag: {cluster: {server: $WRONG_NAME/a}, flags: [--insecure-skip-tls-verify], reaches: a token=a ns-a}
verification by flag: {cluster: {server: $WRONG_NAME/a}, flags: [--insecure-skip-tls-verify=false], says: not trusted}
no verification as text: {cluster: {certificate-authority-data: null, insecure-skip-tls-verify: "false"}, says: must be true or false}

# -- proxies
an HTTP proxy: {cluster: {server: $BEHIND_PROXY/a, proxy-url: "http://$PROXY"}, reaches: a token=a proxy=http ns-a}
an HTTP proxy with a login:
  cluster: {server: $BEHIND_PROXY/a, proxy-url: "http://u:p%40@$PROXY"}
  reaches: a token=a proxy=http:dTpwQA== ns-a
a SOCKS proxy: {cluster: {server: $BEHIND_PROXY/a, proxy-url: "socks5://$PROXY"}, reaches: a token=a proxy=socks ns-a}
a SOCKS proxy with a login and a server name:
  cluster: {server: $WRONG_NAME/a, tls-server-name: api.invalid, proxy-url: "socks5://u:p@$PROXY"}
  reaches: a token=a proxy=socks:u ns-a
an HTTP proxy and a server name:
  cluster: {server: $WRONG_NAME/a, tls-server-name: api.invalid, proxy-url: "http://$PROXY"}
  reaches: a token=a proxy=http ns-a
a proxy of the environment: {cluster: {server: $BEHIND_PROXY/a}, env: {HTTPS_PROXY: $PROXY}, reaches: a token=a proxy=http ns-a}
a proxy of the environment is not for loopback: {env: {HTTPS_PROXY: "http://$PROXY"}, reaches: a token=a ns-a}
the proxy of the file despite NO_PROXY: {cluster: {proxy-url: "http://$PROXY"}, env: {NO_PROXY: "*"}, reaches: a token=a proxy=http ns-a}
a proxy that is down: {cluster: {proxy-url: "socks5://127.0.0.1:1"}, says: through the proxy 127.0.0.1:1}
a proxy of another kind: {cluster: {proxy-url: "ftp://$PROXY"}, says: must begin with one of}

# -- users
another token: {flags: [--token=flag], reaches: a token=flag ns-a}
a token file: {user: {token: null, tokenFile: token}, reaches: a token=file ns-a}
a token and its file: {user: {tokenFile: token}, reaches: a token=file ns-a}
a token and a missing file: {user: {tokenFile: none}, reaches: a token=a ns-a}
a missing token file: {user: {token: null, tokenFile: none}, says: No such file}
a certificate: {user: {token: null, client-certificate-data: $CERT64, client-key-data: $KEY64}, reaches: a cert=client ns-a}
a certificate in files: {user: {token: null, client-certificate: pki/client.crt, client-key: pki/client.key}, reaches: a cert=client ns-a}
a certificate by flags, and a token: {flags: [--client-certificate=$CERT, --client-key=$KEY], reaches: a token=a cert=client ns-a}
a certificate without its key: {user: {client-certificate-data: $CERT64}, says: no client-key}
a certificate with another key: {user: {client-certificate: $CERT, client-key: pki/ca.key}, says: do not match}
a password: {user: {token: null, username: u, password: p}, reaches: a basic=dTpw ns-a}
a password and a token: {user: {username: u, password: p}, says: both a token and a username}
a token of OIDC:
  user: {token: null, auth-provider: {name: oidc, config: {client-id: c, idp-issuer-url: $SERVER/issuer, id-token: $JWT}}}
  reaches: a token=$JWT ns-a
OIDC without an issuer: {user: {token: null, auth-provider: {name: oidc, config: {client-id: c, id-token: $JWT}}}, says: no idp-issuer-url}
a removed provider: {user: {token: null, auth-provider: {name: gcp}}, says: has been removed}

# -- impersonation
another identity: {user: {as: viewer}, reaches: a token=a user=viewer ns-a}
groups, a UID and extras:
  user: {as: prüfer, as-groups: [x, z], as-uid: "7", as-user-extra: {example.com/scope: [v, w]}}
  reaches: a token=a extra-example.com%2fscope=v extra-example.com%2fscope=w group=x group=z uid=7 user=prüfer ns-a
another identity by flags:
  user: {as: viewer, as-groups: [x]}
  flags: [--as=flag, --as-group=z, --as-user-extra=k=v]
  reaches: a token=a extra-k=v group=z user=flag ns-a
groups without a user: {user: {as-groups: [x]}, says: needs --as}

# -- credential plugins: `plugin` changes the fields of `exec`, whose argument says what it does
a plugin: {plugin: {args: [token]}, reaches: a token=printed ns-a}
a plugin of v1beta1: {plugin: {args: [token], apiVersion: client.authentication.k8s.io/v1beta1, interactiveMode: null}, reaches: a token=printed ns-a}
a plugin with a variable: {plugin: {args: [token], env: [{name: TOKEN, value: variable}]}, reaches: a token=variable ns-a}
a plugin that is told the cluster: {plugin: {args: [cluster], provideClusterInfo: true}, reaches: a token=$SERVER/a ns-a}
a plugin with a certificate: {plugin: {args: [certificate]}, reaches: a cert=client ns-a}
a token instead of the plugin: {plugin: {args: [fail]}, flags: [--token=flag], reaches: a token=flag ns-a}
a plugin that fails: {plugin: {args: [fail]}, says: failed with status 3}
a plugin that prints something else: {plugin: {args: [text]}, says: printed no valid ExecCredential}
a plugin that prints no token: {plugin: {args: [nothing]}, says: neither a token nor}
a missing plugin: {plugin: {command: no-such-plugin, installHint: Get it from your cloud.}, says: not found; Get it from your cloud.}
a plugin that needs a terminal: {plugin: {args: [token], interactiveMode: Always}, says: needs a terminal}
a plugin without a mode: {plugin: {args: [token], interactiveMode: null}, says: interactiveMode must be}
a plugin of v1alpha1: {plugin: {args: [token], apiVersion: client.authentication.k8s.io/v1alpha1}, says: exec.apiVersion is}

# -- `kuberc` is a Preference in ~/.kube/kuberc, whose path is $KUBERC_FILE
plugins are denied: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: DenyAll}, says: credentialPluginPolicy is DenyAll}
plugins are allowed: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: AllowAll}, reaches: a token=printed ns-a}
a token though plugins are denied: {kuberc: {credentialPluginPolicy: DenyAll}, reaches: a token=a ns-a}
a policy with a typo: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: denyall}, says: not AllowAll or Allowlist}
preferences are off: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: DenyAll}, env: {KUBERC: "off"}, reaches: a token=printed ns-a}
their feature is off: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: DenyAll}, env: {KUBECTL_KUBERC: "false"}, reaches: a token=printed ns-a}
preferences by variable: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: DenyAll}, env: {HOME: /nonexistent, KUBERC: $KUBERC_FILE}, says: is DenyAll}
preferences by flag: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: DenyAll}, env: {HOME: /nonexistent, KUBERC: $EMPTY}, flags: [--kuberc=$KUBERC_FILE], says: is DenyAll}
missing preferences: {plugin: {args: [token]}, env: {KUBERC: missing}, says: cannot read the kuberc}
preferences of v1alpha1 have no policy:
  plugin: {args: [token]}
  kuberc: {apiVersion: kubectl.config.k8s.io/v1alpha1, credentialPluginPolicy: DenyAll}
  reaches: a token=printed ns-a
a listed plugin:
  plugin: {args: [token]}
  kuberc: {credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{command: other}, {command: $PLUGIN}]}
  reaches: a token=printed ns-a
a plugin that is listed by its name in PATH:
  plugin: {args: [token]}
  kuberc: {credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{name: plugin}]}
  env: {PATH: "$FOLDER:/usr/bin:/bin"}
  reaches: a token=printed ns-a
another plugin with a listed name:
  plugin: {args: [token]}
  kuberc: {credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{command: plugin}]}
  says: it is not in credentialPluginAllowlist
an empty list of plugins: {plugin: {args: [token]}, kuberc: {credentialPluginPolicy: Allowlist}, says: it is not in}
a list without its policy: {plugin: {args: [token]}, kuberc: {credentialPluginAllowlist: [{command: $PLUGIN}]}, says: needs credentialPluginPolicy}
