# The Data API takes a secret's ARN without its random suffix, so compose.yaml can name this one.
aws --endpoint-url "$AWS_ENDPOINT_URL" secretsmanager create-secret --name shop \
    --secret-string "{\"username\": \"boreal\", \"password\": \"$BOREAL_MASTER_PASSWORD\"}"
