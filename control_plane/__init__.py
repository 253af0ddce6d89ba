"""The control plane: who is a member, who writes, under which epoch.

Commits and page reads do not depend on it. Its endpoints accept every client connection, and relay
the traffic where they cannot pass the socket to PostgreSQL.
"""
