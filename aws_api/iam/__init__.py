"""IAM: identities and policies, and the decisions on API calls and database logins."""
