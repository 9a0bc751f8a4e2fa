# frozen_string_literal: true

module Vtq
  # jsonb sorts keys, rejects U+0000 and turns 1e20 into an integer. These functions mark only the affected values, so
  # that vtq's filters, masking and patches still see the arguments.
  module Payload
    TEXT = "_vtq_json"
    ORDER = "_vtq_order"

    class << self
      def encode(value)
        case value
        when nil, true, false, Integer then value
        when Array then value.map { |item| encode(item) }
        when Hash then encode_hash(value.transform_keys(&:to_s))
        when String, Float then storable?(value) ? value : as_text(value)
        else encode(JSON.parse(value.to_json))
        end
      end

      def decode(value)
        case value
        when Array then value.map { |item| decode(item) }
        when Hash then decode_hash(value)
        else value
        end
      end

      private

      def storable?(value)
        return !value.b.include?("\0") if value.is_a?(String)

        value.abs < 1e15 && value.to_s != "-0.0"
      end

      def as_text(value)
        { TEXT => JSON.generate(value, allow_nan: true) }
      end

      def encode_hash(hash)
        keys = hash.keys
        return as_text(hash) if keys.intersect?([TEXT, ORDER]) || !keys.all? { |key| storable?(key) }

        encoded = hash.transform_values { |value| encode(value) }
        keys == keys.sort_by { |key| [key.bytesize, key] } ? encoded : encoded.merge(ORDER => keys)
      end

      def decode_hash(hash)
        return JSON.parse(hash[TEXT], allow_nan: true) if hash.key?(TEXT)

        # An operator's patch may have added or removed keys.
        hash.slice(*hash[ORDER]).merge(hash.except(ORDER)).transform_values { |value| decode(value) }
      end
    end
  end
end
